/**
 * Tests restarting a container service with `scale`, on machines that each have their own Docker
 * daemon.
 */
// @module-tag slow
import { execFileSync } from 'node:child_process'
import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import { programPath } from '../../harness/programs.ts'
import type { Machine } from '../../harness/machine-tier.ts'
import { ScaleTier } from '../../harness/scale-tier.ts'
import { loadOn, LONG_TIMEOUT_CHECK, readyIn, verdictOn } from '../../harness/tier.ts'
import { eventually, until } from '../../harness/wait.ts'

/**
 * A registry that serves one empty image. The image's `version` label is read from the file that the
 * first argument names.
 */
const REGISTRY = `
const digestOf = bytes => 'sha256:' + require('node:crypto').createHash('sha256').update(bytes).digest('hex')
const type = name => 'application/vnd.docker.' + name
const describe = (name, bytes) => ({ mediaType: type(name), size: bytes.length, digest: digestOf(bytes) })
const tar = Buffer.alloc(1024)
const layer = require('node:zlib').gzipSync(tar)
require('node:http').createServer(({ url }, response) => {
  const config = JSON.stringify({
    os: 'linux',
    architecture: process.arch === 'x64' ? 'amd64' : process.arch,
    config: { Labels: { version: require('node:fs').readFileSync(process.argv[1], 'utf8') } },
    rootfs: { type: 'layers', diff_ids: [digestOf(tar)] },
  })
  const mediaType = type('distribution.manifest.v2+json')
  const layers = [describe('image.rootfs.diff.tar.gzip', layer)]
  const manifest = { schemaVersion: 2, mediaType, config: describe('container.image.v1+json', config), layers }
  const blob = [config, layer].find(bytes => url.endsWith(digestOf(bytes)))
  response.setHeader('content-type', blob ? 'application/octet-stream' : mediaType)
  response.end(blob ?? JSON.stringify(manifest))
}).listen(5000, () => console.log('listening'))`

test('a host without a replica also pulls the new image, and can later use it for self-healing while the registry is down', async () => {
  await using tier = await ScaleTier.start({
    hosts: 2,
    scale: 1,
    containers: true,
    pool: { check: LONG_TIMEOUT_CHECK },
  })
  const { agent: lb } = tier.balancers[0] as Machine
  const version = join(tier.directory, 'version')
  const versionsOn = ({ host }: Machine) => {
    const engine = `--host=unix://${join(tier.directory, `docker-${host}`, 'socket')}`
    return execFileSync(programPath('docker'), [engine, 'ps', '--format', '{{.Label "version"}}'])
      .toString()
      .trim()
  }
  const untilOnly = (wanted: string) =>
    eventually(
      () => tier.hosts.map(versionsOn).join(''),
      all => all === wanted,
      500,
    )
  writeFileSync(version, 'v1')
  await until(async () => (await readyIn(lb)).length === 1 && (await lb.status()).members.alive === 3)
  for (const { name, host, agent } of tier.hosts) {
    const registry = tier.run(`registry-${name}`, [tier.node, '-e', REGISTRY, version], {}, host)
    await registry.untilOutput('listening')
    const path = join(agent.directory, 'muster.yaml')
    const config = JSON.parse(readFileSync(path, 'utf8'))
    Object.assign(config.services.web, { image: 'localhost:5000/web', pull_policy: 'always' })
    writeFileSync(path, JSON.stringify(config))
    await tier.ask(agent, 'apply')
  }
  await untilOnly('v1')

  writeFileSync(version, 'v2')
  const load = loadOn(tier, { ratePerSecond: 20 })
  const output = await tier.ask(lb, 'restart', 'web', '--all-hosts')
  expect(output).toContain('no replica is currently running on this host')
  await untilOnly('v2')
  expect(await verdictOn(tier, load)).toMatchObject({ lost: 0, doubled: 0 })

  const busy = tier.hosts.find(machine => versionsOn(machine) !== '') as Machine
  const idle = tier.hosts.find(machine => machine !== busy) as Machine
  await tier.signal(`registry-${idle.name}`, 'KILL', idle.host)
  await expect(tier.ask(idle.agent, 'restart', 'web')).rejects.toThrow(
    'this host cannot pull the image',
  )
  await tier.cutPower(busy)
  await eventually(
    () => versionsOn(idle),
    found => found === 'v2',
    500,
  )
})
