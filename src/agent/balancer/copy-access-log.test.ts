import { existsSync, mkdtempSync, readFileSync, renameSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import { Scope, seededRandom, silentLog, systemClock } from '../../base/index.ts'
import { makeServiceSpec, startSupervisor } from '../../supervisor/index.ts'
import { ACCESS_LOG } from '../../logs/index.ts'
import { copyAccessLog } from './copy-access-log.ts'
import { until } from '../../../lab/harness/wait.ts'

test('the copy of the access log has each line once, although logrotate moves the file and the agent restarts', async () => {
  const directory = mkdtempSync(join(tmpdir(), 'copy-'))
  const file = join(directory, 'site.log')
  await using scope = new Scope()
  scope.defer(() => rmSync(directory, { recursive: true }))
  const deps = { clock: systemClock, log: silentLog }
  const paths = { stateDir: join(directory, 's'), runDir: join(directory, 'r') }
  const supervisor = scope.use(await startSupervisor(paths, { ...deps, random: seededRandom(1) }))
  const script = 'i=0; while [ $i -lt 3000 ]; do i=$((i+1)); echo request $i; sleep 0.01; done'
  const stdoutLog = { name: ACCESS_LOG, maxBytes: 2 ** 20 }
  await supervisor.setServices('balancer', [
    makeServiceSpec('haproxy', ['sh', '-c', script], { stdoutLog }),
  ])

  const textOf = (path: string) => (existsSync(path) ? readFileSync(path, 'utf8') : '')
  /** Copies like one agent, until the file has enough lines. */
  const copyUntil = async (count: number) => {
    await using agent = new Scope()
    const positionPath = join(directory, 'position')
    const copied = { positionPath, isLogNew: !existsSync(positionPath) }
    const target = { target: () => file, syslogFacility: 'LOCAL0', ...copied }
    agent.run(signal => copyAccessLog({ ...deps, ...target, supervisor, balancer: undefined }, signal))
    await until(() => textOf(file).split('\n').length > count)
  }
  await copyUntil(20)
  renameSync(file, `${file}.1`)
  await copyUntil(20)
  const copied = `${textOf(`${file}.1`)}${textOf(file)}`.trim().split('\n')
  expect(copied[0]).toMatch(/^\d{4}-\d\d-\d\dT[\d:.]{12}Z request 1$/)
  expect(copied.map(line => line.slice(25))).toEqual(copied.map((_, index) => `request ${index + 1}`))
})
