/** Runs the real command on files and directories as people have them. */
import { execFileSync } from 'node:child_process'
import {
  chmodSync,
  cpSync,
  existsSync,
  mkdirSync,
  readFileSync,
  truncateSync,
  writeFileSync,
} from 'node:fs'
import { dirname, join } from 'node:path'
import { expect, test } from 'vitest'
import { formatEnvLine } from '../../../src/base/tools/index.ts'
import { MUSTER, ROOT } from '../../harness/programs.ts'
import { Tier } from '../../harness/tier.ts'
import { until } from '../../harness/wait.ts'
import { sampleSecrets } from '../../support/secrets.ts'

const SHOP = 'name: shop\nhosts: root@127.0.0.1:9\nservices:\n  web:\n    command: x\n'

async function openProjects() {
  const tier = await Tier.open()
  const path = (name: string) => join(tier.directory, name)
  const write = (name: string, contents: string | Buffer) => {
    mkdirSync(dirname(path(name)), { recursive: true })
    writeFileSync(path(name), contents)
  }
  const start = (directory: string, ...args: string[]) =>
    tier.spawn(['env', '-C', path(directory), process.execPath, MUSTER, ...args])
  const run = async (directory: string, ...args: string[]) => {
    const command = start(directory, ...args)
    return { status: await command.exited, output: command.output }
  }
  const up = [
    'up',
    `--state-dir=${path('state')}`,
    `--run-dir=${path('run')}`,
    `--bind=${tier.gossip(1)}`,
  ]
  const stop = async (agent: ReturnType<typeof start>) => {
    expect(await run('.', 'leave', `--socket=${path('run/agent.sock')}`)).toMatchObject({ status: 0 })
    await agent.exited
  }
  return {
    tier,
    path,
    write,
    start,
    run,
    up,
    stop,
    [Symbol.asyncDispose]: () => tier[Symbol.asyncDispose](),
  }
}

test("muster up gives a service its exact secrets, and never runs another project's file (N1, N3, N4, N12)", async () => {
  await using projects = await openProjects()
  const { path, write, start, run, up, stop } = projects
  const secrets = Object.fromEntries(
    (await sampleSecrets(200)).map((value, index) => [`S${index}`, value]),
  )
  const utf16 = (text: string) => Buffer.from(`\uFEFF${text.replaceAll('\n', '\r\n')}`, 'utf16le')
  const command = `node -p 'JSON.stringify(process.env)' >part; mv part seen; exec sleep 999`
  write(
    'one/.env',
    utf16(
      Object.entries(secrets)
        .map(pair => formatEnvLine(...pair))
        .join(''),
    ),
  )
  write('one/muster.yml', utf16(`services:\n  job:\n    env_file: .env\n    command: ${command}\n`))
  for (const name of ['one/.git/HEAD', 'one/src/main.js']) write(name, '')
  const agent = start('one/src', ...up)
  await until(() => existsSync(path('one/seen')) && existsSync(path('state/last-good-files.json')))
  expect(JSON.parse(readFileSync(path('one/seen'), 'utf8'))).toMatchObject(secrets)
  await stop(agent)

  write('two/muster.yml', SHOP)
  expect(await run('two', ...up)).toEqual({
    status: 2,
    output: expect.stringContaining('meant for muster deploy'),
  })
  expect(existsSync(path('two/seen'))).toBe(false)
})

test("an upgrade stops instead of changing a value in a service's env_file (N1)", async () => {
  await using projects = await openProjects()
  const { path, write, start, run, up, stop } = projects
  const before = 'KEY="hush\\"hush"\nPLAIN=1\n'
  write('muster.yaml', 'services: { job: { command: sleep 999, env_file: .env } }')
  write('.env', before)
  write('state/format.json', '{"number":4,"since":"0.4.0"}')
  write('state/last-good-files.json', JSON.stringify({ [path('.env')]: before }))
  for (const attempt of ['first', 'second']) {
    const { status, output } = await run('.', ...up)
    expect(status, attempt).toBe(2)
    expect(output).toMatch(/^(?![^]*(hush|PLAIN)).*would give KEY another value/)
  }
  write('.env', 'KEY=hush\\\n')
  const agent = start('.', ...up)
  await agent.untilOutput('the agent is up')
  await stop(agent)
})

test("muster up works for a user who isn't root, and other commands find that agent (N13)", async () => {
  await using projects = await openProjects()
  const { tier, path, write } = projects
  for (const name of ['bin', 'dist', 'package.json'])
    cpSync(join(ROOT, name), path(`muster/${name}`), { recursive: true })
  cpSync(process.execPath, path('node'))
  write('home/muster.yaml', 'services: { job: { command: sleep 999 } }')
  chmodSync(tier.directory, 0o755)
  execFileSync('chown', ['-R', 'nobody', path('home')])
  const asUser = (...args: string[]) =>
    tier.spawn(
      [
        'setpriv',
        '--reuid=nobody',
        'env',
        '-C',
        path('home'),
        path('node'),
        path('muster/bin/muster'),
        ...args,
      ],
      { HOME: path('home'), XDG_RUNTIME_DIR: path('home'), XDG_STATE_HOME: '' },
    )
  const agent = asUser('up', `--bind=${tier.gossip(1)}`)
  await agent.untilOutput('the agent is up')
  await asUser('status').untilOutput('job')
  expect(existsSync(path('home/.local/state/muster/format.json'))).toBe(true)
  expect(await asUser('leave').exited).toBe(0)
  await agent.exited
})

test('commands find muster.yml from a subdirectory, and refuse oversized files (N6, N9, N12)', async () => {
  await using projects = await openProjects()
  const { path, write, run } = projects
  write('shop/muster.yml', `${SHOP}    env_file: .env\n`)
  for (const name of ['shop/.env', 'shop/.env.muster', 'shop/src/main.js']) write(name, '')
  execFileSync('git', ['init', '-q', path('shop')])
  for (const args of [['status'], ['rollback'], ['deploy', '--dry-run']])
    expect((await run('shop/src', ...args)).output).toMatch(/^using \.\.\/muster.yml\napplication shop/)
  expect((await run('shop/src', 'logs', 'web')).output).toContain('port 9: Connection refused')
  for (const name of ['.env', '.env.muster', 'muster.yml']) {
    truncateSync(path(`shop/${name}`), 2 ** 33)
    const output = expect.stringContaining(`${name} is larger than 1 MiB`)
    expect(await run('shop', 'deploy', '--dry-run')).toEqual({ status: 2, output })
  }
  expect((await run('shop', 'status')).output).toContain('muster.yml is larger than 1 MiB')
})

test('an early error is printed as JSON if that was asked for (N14)', async () => {
  await using projects = await openProjects()
  const { run } = projects
  const { status, output } = await run('.', 'rollback', '-o', 'json')
  expect(status).toBe(3)
  expect(JSON.parse(/\{[^]*\}/.exec(output)?.[0] ?? '')).toMatchObject({
    error: { code: 'NO_APPLICATION' },
  })
  expect((await run('.', 'status', '--json')).output).toContain('use -o json')
})
