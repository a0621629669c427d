/** `log.ship.syslog` with a real agent and a real rsyslog. */
import { execFile, execFileSync } from 'node:child_process'
import { cpSync, mkdirSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { promisify } from 'node:util'
import { expect, test } from 'vitest'
import { TestEngine } from '../../harness/docker-engine.ts'
import { MUSTER } from '../../harness/programs.ts'
import { Rsyslog } from '../../harness/rsyslog.ts'
import { linesOf, Tier } from '../../harness/tier.ts'
import { eventually, until } from '../../harness/wait.ts'

/** Prints `line 1`, `line 2` and so on, about 200 a second. */
const COUNTER = `let n = 0; setInterval(() => console.log('line', ++n), 5)`

/** Returns the line numbers from 1 to `last` that rsyslog has not received. */
function missingIn(rsyslog: Rsyslog, last: number): number[] {
  const found = new Set(readFileSync(rsyslog.file, 'utf8').match(/(?<=\] ?\tline )\d+$/gm))
  return Array.from({ length: last }, (_, i) => i + 1).filter(number => !found.has(String(number)))
}

test('over RELP, rsyslog receives every line of a service, even if rsyslog and the agent are stopped or killed', async () => {
  await using rsyslog = await new Rsyslog().start()
  await using tier = await Tier.open()
  const services = { web: { command: [process.execPath, '-e', COUNTER] } }
  let agent = tier.muster('n1', 1, { services, log: { ship: { syslog: rsyslog.url('relp') } } })
  const written = () => linesOf(join(agent.directory, 's/services/web.log')).length
  async function untilMoreIsWritten() {
    const before = written()
    await until(() => written() > before + 50)
  }
  async function untilAllHaveArrived() {
    await untilMoreIsWritten()
    const last = written()
    await eventually(
      () => missingIn(rsyslog, last),
      missing => missing.length === 0,
    )
  }
  await untilAllHaveArrived()

  // Lines sent while rsyslog is frozen reach the kernel, but never rsyslog. With plain TCP, they would
  // be lost.
  await rsyslog.freeze()
  await untilMoreIsWritten()
  await untilMoreIsWritten()
  await rsyslog.end('SIGKILL')
  await rsyslog.start()
  await untilAllHaveArrived()

  await rsyslog.end('SIGTERM')
  await untilMoreIsWritten()
  await tier.signal('n1', 'KILL')
  await agent.process.exited
  await untilMoreIsWritten()
  await rsyslog.start()
  agent = tier.startAgain('n1', 1)
  await untilAllHaveArrived()

  const senders = rsyslog
    .messages()
    .map(({ host, service, dataset }) => `${host} ${service} ${dataset}`)
  expect(senders).toEqual(
    expect.arrayContaining(['n1 web service', 'n1 muster history', 'n1 muster agent']),
  )
})

/** The programs that the `muster-small` image contains. */
const PROGRAMS = 'sh dd env flock mkfifo fallocate getent id setpriv'

/**
 * Builds an image like `muster-small` from this machine's programs. The image includes `ld.so.cache`,
 * because the dynamic linker needs it to find libraries outside its default directories.
 */
function importImage(engine: TestEngine, name: string): void {
  const root = join(engine.directory, name)
  mkdirSync(join(root, 'tmp'), { recursive: true })
  for (const part of ['bin', 'dist', 'package.json'])
    cpSync(join(MUSTER, '../..', part), join(root, 'muster', part), { recursive: true })
  const script = `programs=$(which ${PROGRAMS}) && libraries=$(ldd $programs "$1" | grep -o '/\\S* (' | cut -d ' ' -f 1 | sort -u)
    cp --parents -L $libraries /etc/ld.so.cache /etc/passwd /etc/group . && mkdir -p bin && cp -L $programs bin && cp -L "$1" bin/node
    tar -c . | docker import - ${name}`
  const env = { ...process.env, DOCKER_HOST: `unix://${engine.socket}` }
  execFileSync('sh', ['-ec', script, 'sh', process.execPath], { cwd: root, env })
}

test('rsyslog receives every line of a container that is stopped and removed, including the last ones', {
  tags: 'slow',
}, async () => {
  await using engine = await TestEngine.start()
  importImage(engine, 'muster')
  const bridge = execFileSync('ip', ['-4', '-o', 'addr', 'show', 'docker0'], { encoding: 'utf8' })
  await using rsyslog = await new Rsyslog(/inet ([\d.]+)/.exec(bridge)?.[1]).start()
  const farewell = `process.on('SIGTERM', () => { for (let i = 0; i < 2000; i++) console.log('line', ++n); console.log('last', n); process.exit() })`
  const application = `node -e "${COUNTER}; ${farewell}"`
  const variable = `MUSTER_LOG_SHIP_SYSLOG=${rsyslog.url('relp')}`
  engine.docker(
    `run -d --name web -e ${variable} muster node /muster/bin/muster agent -- ${application}`,
  )
  await until(() => missingIn(rsyslog, 100).length === 0)

  // This can take Docker's full stop timeout of 10 s.
  await promisify(execFile)('docker', ['-H', `unix://${engine.socket}`, 'stop', 'web'])
  engine.docker('rm web')

  const last = rsyslog.messages().find(({ text }) => text.startsWith('last '))
  expect(last).toBeDefined()
  expect(missingIn(rsyslog, Number(last?.text.slice('last '.length)))).toEqual([])
})
