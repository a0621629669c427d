// Holds Docker's socket, which is as good as root. `PUT /3` on its own socket makes three web containers.
// Whoever breaks into the balancer can choose this number, and nothing else.
const { spawnSync } = require('node:child_process')
const { rmSync } = require('node:fs')
const { createServer } = require('node:http')

const SOCKET = '/run/scaler/socket'
const REPLICAS_MAX = Number(process.env.REPLICAS_MAX)

/** Blocks, so that no two run at once. */
function compose(...args) {
  const file = ['--file', '/lab/docker-compose.scale.yml']
  return spawnSync('docker-compose', [...file, ...args], { encoding: 'utf8', timeout: 100_000 })
}

function scaleTo(replicas) {
  // Else Compose could keep a dead container, and remove one that serves.
  compose('rm', '--force', 'web')
  // Without --no-recreate, Compose would replace all containers when their image or settings have changed.
  return compose(
    'up',
    '--detach',
    '--no-deps',
    '--no-build',
    '--no-recreate',
    `--scale=web=${replicas}`,
    'web',
  )
}

rmSync(SOCKET, { force: true })
createServer((request, response) => {
  const replicas = Number(/^\/(\d{1,4})$/.exec(request.url)?.[1])
  if (request.method !== 'PUT' || !(replicas >= 1 && replicas <= REPLICAS_MAX))
    return response.writeHead(400).end(`the scaler takes only a number from 1 to ${REPLICAS_MAX}\n`)
  const { status, stderr, error } = scaleTo(replicas)
  console.log(`web=${replicas}: ${status === 0 ? 'done' : 'failed'}`)
  response.writeHead(status === 0 ? 200 : 500).end(error?.message ?? stderr)
}).listen(SOCKET)
