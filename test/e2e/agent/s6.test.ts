/**
 * Runs the same service directories under Debian's s6 and under Muster, and expects the same outcomes.
 * Where an outcome differs, the `differs` field explains why.
 */
import { chmodSync, mkdirSync, symlinkSync, writeFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { afterAll, beforeAll, expect, test } from 'vitest'
import { programPath, WEBAPP } from '../../harness/programs.ts'
import { ask, linesOf, Tier, untilReady } from '../../harness/tier.ts'
import { eventually } from '../../harness/wait.ts'

interface Directory {
  readonly name: string
  /** The rest of the test's title, after "a service directory". */
  readonly does: string
  /**
   * The contents of each file, by file name. The `run` and `finish` scripts are executable, and log
   * what happens to the file `events`.
   */
  readonly files: Readonly<Record<string, string>>
  /** The target of each symlink, by link name. */
  readonly links?: Readonly<Record<string, string>>
  /** Scripts that are deliberately created without execute permission. */
  readonly notExecutable?: readonly string[]
  /** The expected lines of the file `events` after the supervisor has exited. */
  readonly events: readonly string[]
  /** How many of the `events` happen before the supervisor is stopped. Defaults to all of them. */
  readonly before?: number
  /**
   * Set if s6 behaves differently from Muster: the events that are expected under s6, and the reason
   * for the difference.
   */
  readonly differs?: { readonly s6: readonly string[]; readonly because: string }
  /**
   * Whether the service should be ready before the supervisor is stopped. If omitted, readiness isn't
   * checked.
   */
  readonly isReady?: boolean
}

const say = (text: string) => `echo "${text}" >>events\n`
const SH = '#!/bin/sh\n'
const WAIT = 'exec sleep 1000\n'
/** Shell code that waits for a signal in short sleeps, so that the shell can run its trap promptly. */
const LOOP = 'while :; do sleep 0.05; done\n'
/** Shell code that blocks on the service's second run. */
const SECOND_WAITS = `[ "$(grep -c run events)" -lt 2 ] || ${WAIT}`
/** Shell code that blocks on the service's third run. */
const THIRD_WAITS = `[ "$(grep -c run events)" -lt 3 ] || ${WAIT}`

const DIRECTORIES: readonly Directory[] = [
  {
    name: 'plain',
    does: 'runs in its directory with its name as the argument',
    files: { run: `${SH}${say('$0 $* ${PWD##*/}')}${WAIT}` },
    events: ['./run plain plain'],
  },
  {
    name: 'variables',
    does: "runs with with-contenv, and gets the container's environment variables",
    files: { run: `#!DIR/with-contenv sh\n${say('$FROM_CONTAINER')}${WAIT}` },
    events: ['yes'],
  },
  {
    name: 'ends',
    does: 'is started again after exit status 0',
    files: { run: `${SH}${say('run')}${THIRD_WAITS}exit 0` },
    events: ['run', 'run', 'run'],
  },
  {
    name: 'fails',
    does: 'is started again after exit status 7',
    files: { run: `${SH}${say('run')}${THIRD_WAITS}exit 7` },
    events: ['run', 'run', 'run'],
  },
  {
    name: 'finishes',
    does: 'gets the exit status and its name in finish, then starts again',
    files: {
      run: `${SH}${say('run')}${THIRD_WAITS}exit 7`,
      finish: `${SH}sleep 0.3\n${say('finish $*')}`,
    },
    events: [
      'run',
      'finish 7 0 finishes',
      'run',
      'finish 7 0 finishes',
      'run',
      'finish 256 15 finishes',
    ],
    before: 5,
  },
  {
    name: 'killed',
    does: 'gets 256 and the signal number in finish if a signal killed it',
    files: {
      run: `${SH}${say('run')}[ -e events.2 ] && ${WAIT}touch events.2\nkill -9 $$`,
      finish: `${SH}${say('finish $*')}`,
    },
    events: ['run', 'finish 256 9 killed', 'run', 'finish 256 15 killed'],
    before: 3,
  },
  {
    name: 'given-up',
    does: 'is not started again if finish exits with status 125',
    files: { run: `${SH}${say('run')}exit 0`, finish: `${SH}${say('finish $*')}exit 125` },
    events: ['run', 'finish 0 0 given-up'],
  },
  {
    name: 'slow-finish',
    does: 'is started again when timeout-finish has passed',
    files: {
      run: `${SH}${say('run')}${SECOND_WAITS}exit 1`,
      finish: `${SH}${say('finish')}${WAIT}`,
      'timeout-finish': '2000\n', // On a busy machine, the shell needs time to run its first line.
    },
    events: ['run', 'finish', 'run', 'finish'],
    before: 3,
  },
  {
    name: 'stubborn',
    does: 'is killed if it has not stopped after timeout-kill',
    files: {
      run: `${SH}trap '${say('asked').trim()}' TERM\n${say('run')}while :; do sleep 0.05; done`,
      finish: `${SH}${say('finish $*')}`,
      'timeout-kill': '2000\n',
    },
    events: ['run', 'asked', 'finish 256 9 stubborn'],
    before: 1,
  },
  {
    name: 'signal',
    does: 'gets the signal in down-signal',
    files: {
      run: `${SH}trap '${say('USR1').trim()}; exit 3' USR1\n${say('run')}while :; do sleep 0.05; done`,
      finish: `${SH}${say('finish $*')}`,
      'down-signal': 'USR1\n',
    },
    events: ['run', 'USR1', 'finish 3 0 signal'],
    before: 1,
  },
  {
    name: 'notifies',
    does: 'is ready once it writes a line to notification-fd',
    files: {
      run: `${SH}sleep 0.3\necho >&3\n${say('run')}${WAIT}`,
      'notification-fd': '3\n',
    },
    events: ['run'],
    isReady: true,
  },
  {
    // This service writes nothing rather than a partial line, because s6-supervise 2.11.3 hangs after a
    // partial line.
    name: 'unready',
    does: 'keeps running without becoming ready if it writes no line to notification-fd',
    files: { run: `${SH}${say('run')}${WAIT}`, 'notification-fd': '5\n' },
    events: ['run'],
    isReady: false,
  },
  {
    name: 'logs',
    does: 'sends all its standard output to log/run, which keeps running across restarts',
    files: {
      run: `${SH}trap 'echo last; exit' TERM\necho one\n[ -e second ] || { touch second; exit; }\nwhile :; do sleep 0.05; done`,
      'log/run': `${SH}echo "log $*" >>../events\nexec cat >>../events`,
    },
    events: ['log logs/log', 'one', 'one', 'last'],
    before: 3,
  },
  {
    name: 'wrong-numbers',
    does: 'runs even if its numeric settings and its signal are invalid',
    files: {
      run: `${SH}trap '${say('TERM').trim()}; exit 0' TERM\n${say('run')}while :; do sleep 0.05; done`,
      'timeout-kill': 'soon\n',
      'timeout-finish': '-1\n',
      'notification-fd': 'three\n',
      'down-signal': 'SIGNAL\n',
    },
    events: ['run', 'TERM'],
    before: 1,
  },
  {
    name: 'fourth-descriptor',
    does: 'is ready if it writes several lines to notification-fd',
    files: { run: `${SH}echo 1 >&4\n${say('run')}${WAIT}`, 'notification-fd': '4' },
    events: ['run'],
    isReady: true,
  },
  {
    name: 'failing-finish',
    does: 'is started again although finish fails',
    files: { run: `${SH}${say('run')}${THIRD_WAITS}exit 0`, finish: `${SH}exit 1` },
    events: ['run', 'run', 'run'],
  },
  {
    name: 'foreign-finish',
    does: 'is started again if finish cannot run',
    files: { run: `${SH}${say('run')}${THIRD_WAITS}exit 0`, finish: '#!/no/such/shell\n' },
    events: ['run', 'run', 'run'],
  },
  {
    name: 'contenv-finish',
    does: 'runs finish with with-contenv, too',
    files: {
      run: `${SH}${say('run')}exit 4`,
      finish: `#!DIR/with-contenv sh\n${say('$FROM_CONTAINER $*')}exit 125`,
    },
    events: ['run', 'yes 4 0 contenv-finish'],
  },
  {
    name: 'one-shot',
    does: 'stays down after a success and is started again after a failure, if finish requests that',
    files: {
      run: `${SH}${say('run')}[ "$(grep -c run events)" = 2 ]`,
      finish: `${SH}[ "$1" != 0 ] || exit 125`,
    },
    events: ['run', 'run'],
  },
  {
    name: 'no-run',
    does: 'without run does not disturb the others',
    files: { finish: `${SH}${say('finish')}` },
    events: [],
  },
  {
    name: 'not-executable',
    does: 'whose run is not executable does not disturb the others',
    files: { run: `#!DIR/with-contenv sh\n${say('run')}` },
    notExecutable: ['run'],
    events: [],
  },
  {
    name: 'foreign',
    does: 'whose interpreter is missing does not disturb the others',
    files: { run: `#!/no/such/shell\n${say('run')}`, finish: `${SH}${say('finish $*')}` },
    events: [],
  },
  {
    name: '.target',
    does: 'runs under the name of a symlink to it',
    files: { run: `${SH}${say('$*')}${WAIT}` },
    events: ['link'],
  },
  {
    name: 'down',
    does: 'does not run if it contains a file named down',
    files: { run: `${SH}${say('run')}${WAIT}`, down: '' },
    events: [],
  },
  {
    name: '.hidden',
    does: 'does not run if its name begins with a dot',
    files: { run: `${SH}${say('run')}${WAIT}` },
    events: [],
  },
  {
    name: 'no-newline',
    does: 'runs even if run does not end with a newline',
    files: { run: `${SH}${say('run')}exec sleep 1000` },
    events: ['run'],
  },
  {
    name: 'env',
    does: 'runs through env, as interpreter and as command',
    files: {
      run: `#!/usr/bin/env sh\nexec env COLOR=blue sh -c 'echo "$COLOR" >>events; ${WAIT.trim()}'\n`,
    },
    events: ['blue'],
  },
  {
    name: 'own-files',
    does: 'can use scripts and settings of its directory by relative paths',
    files: {
      run: `${SH}. ./data/settings\nexec ./data/start "$GREETING"\n`,
      'data/settings': 'GREETING=hello\n',
      'data/start': `${SH}${say('$0 $*')}${WAIT}`,
    },
    events: ['./data/start hello'],
  },
  {
    name: 'envdir',
    does: 'can read its environment variables from a directory with s6-envdir',
    files: {
      run: `${SH}exec s6-envdir ./env sh -c 'echo "$COLOR" >>events; ${WAIT.trim()}'\n`,
      'env/COLOR': 'green\n',
    },
    events: ['green'],
  },
  {
    name: 'shared-run',
    does: 'runs in its own directory if run is a symlink to the script of another service',
    files: {},
    links: { run: '../.target/run' },
    events: ['shared-run'],
  },
  {
    name: 'windows',
    does: 'whose run has Windows line endings does not disturb the others',
    files: { run: `${SH}${say('run')}${WAIT}`.replaceAll('\n', '\r\n') },
    events: [],
  },
  {
    name: 'killed-finish',
    does: 'is started again if a signal kills finish',
    files: { run: `${SH}${say('run')}${SECOND_WAITS}exit 0`, finish: `${SH}kill -9 $$` },
    events: ['run', 'run'],
  },
  {
    name: 'plain-finish',
    does: 'is started again if finish is not executable',
    files: { run: `${SH}${say('run')}${SECOND_WAITS}exit 0`, finish: `${SH}${say('finish')}` },
    notExecutable: ['finish'],
    events: ['run', 'run'],
  },
  {
    name: 'short-logger',
    does: 'loses no line if log/run exits after each line',
    files: {
      run: `${SH}echo one\necho two\n${WAIT}`,
      'log/run': `${SH}read -r line && echo "$line" >>../events\n`,
    },
    events: ['one', 'two'],
  },
  {
    name: 'logs-errors',
    does: 'sends its errors to log/run, too, after exec 2>&1',
    files: { run: `${SH}exec 2>&1\necho problem >&2\n${WAIT}`, 'log/run': `${SH}exec cat >>../events` },
    events: ['problem'],
  },
  {
    name: 'no-input',
    does: 'has an empty standard input',
    files: { run: `${SH}read -r line || ${say('end')}${WAIT}` },
    events: ['end'],
  },
  {
    name: 'children',
    does: 'gets the stop signal in its main process only, not in its child processes',
    files: {
      run: `${SH}sh -c 'trap "echo child >>events" TERM; while kill -0 $PPID; do sleep 0.05; done' 2>/dev/null &
trap '${say('main').trim()}; sleep 0.3; kill -9 $!; exit' TERM\n${say('run')}${LOOP}`,
    },
    events: ['run', 'main'],
    before: 1,
  },
  {
    name: 'ready-later',
    does: 'is ready if only its second run writes to notification-fd',
    files: {
      run: `${SH}${say('run')}[ -e second ] || { touch second; exit 1; }\necho >&3\n${WAIT}`,
      'notification-fd': '3\n',
    },
    events: ['run', 'run'],
    isReady: true,
  },
  {
    name: 'php8.3-fpm',
    does: 'can have a dot in its name',
    files: { run: `${SH}${say('$*')}${WAIT}` },
    events: ['php8.3-fpm'],
  },
  {
    name: 'inner-contenv',
    does: 'can use with-contenv in the middle of run',
    files: {
      run: `${SH}exec DIR/with-contenv sh -c 'echo "$FROM_CONTAINER" >>events; ${WAIT.trim()}'\n`,
    },
    events: ['yes'],
  },
  {
    name: 'left-behind',
    does: 'has its leftover processes killed when run exits',
    files: {
      run: `${SH}${say('run')}[ ! -e first ] || { touch second; ${WAIT}}\ntouch first
{ until [ -e second ]; do sleep 0.05; done; echo left-behind >>events; } >/dev/null 2>&1 &\n`,
    },
    events: ['run', 'run'],
    differs: {
      s6: ['run', 'run', 'left-behind'],
      because: 'Muster kills them, because they may have the port that the next run needs',
    },
  },
  // The example for with-contenv in the README of s6-overlay, with the paths of versions 2 and 3.
  ...['/usr/bin', '/command'].map(
    (directory, i): Directory => ({
      name: `overlay-${i + 2}`,
      does: `runs with ${directory}/with-contenv, and gets the container's environment variables`,
      files: { run: `#!${directory}/with-contenv sh\n${say('$FROM_CONTAINER')}${WAIT}` },
      events: ['yes'],
      differs: { s6: [], because: 'only s6-overlay has this program, and Muster does not need it' },
    }),
  ),
]

const EXECUTABLE = ['run', 'finish', 'log/run', 'data/start']
/**
 * A stand-in for s6-overlay's `with-contenv`. Like the original, it runs the command unchanged if
 * `S6_KEEP_ENV` is set. Otherwise, the original needs files that only s6-overlay's init writes, so the
 * stand-in fails.
 */
const WITH_CONTENV = `${SH}[ "\${S6_KEEP_ENV:-0}" != 0 ] && exec "$@"\n`

let tier: Tier
/** For each supervisor, the names of the services that were ready before it was stopped. */
const ready: Record<string, readonly string[]> = {}

beforeAll(async () => {
  tier = await Tier.open()
  writeFileSync(join(tier.directory, 'with-contenv'), WITH_CONTENV, { mode: 0o755 })
  for (const supervisor of ['s6', 'muster']) writeDirectories(join(tier.directory, supervisor))
  const env = { FROM_CONTAINER: 'yes' }
  const s6 = tier.run('s6-svscan', [programPath('s6-svscan'), join(tier.directory, 's6')], {
    ...env,
    S6_KEEP_ENV: '1',
  })
  const agent = tier.muster('agent', 1, { services_dir: join(tier.directory, 'muster') }, env)
  await eventually(
    () => DIRECTORIES.filter(service => !hasBegun('s6', service) || !hasBegun('muster', service)),
    missing => missing.length === 0,
  )
  const toBeReady = DIRECTORIES.filter(service => service.isReady === true).map(({ name }) => name)
  const areReady = (names: readonly string[]) => toBeReady.every(name => names.includes(name))
  ready['s6'] = await eventually(readyUnderS6, areReady)
  ready['muster'] = await eventually(async () => {
    const { services } = await agent.status()
    return services.filter(({ state }) => state === 'ready').map(({ name }) => name)
  }, areReady)
  await Promise.all([tier.signal('s6-svscan', 'TERM'), tier.signal('agent', 'TERM')])
  await Promise.all([s6.exited, agent.process.exited])
})

afterAll(() => tier[Symbol.asyncDispose]())

function writeDirectories(root: string): void {
  mkdirSync(root)
  symlinkSync('.target', join(root, 'link'))
  symlinkSync('loop', join(root, 'loop'))
  writeFileSync(join(root, 'README'), 'not a directory')
  for (const { name, files, links = {}, notExecutable = [] } of DIRECTORIES) {
    for (const [file, text] of Object.entries(files)) {
      const path = join(root, name, file)
      mkdirSync(dirname(path), { recursive: true })
      writeFileSync(path, text.replace('DIR', tier.directory))
      if (EXECUTABLE.includes(file) && !notExecutable.includes(file)) chmodSync(path, 0o755)
    }
    mkdirSync(join(root, name), { recursive: true })
    for (const [link, target] of Object.entries(links)) symlinkSync(target, join(root, name, link))
  }
}

async function readyUnderS6(): Promise<string[]> {
  const names = DIRECTORIES.filter(service => service.isReady !== undefined).map(({ name }) => name)
  const stat = (name: string) =>
    tier.exec(programPath('s6-svstat'), '-o', 'ready', join(tier.directory, 's6', name))
  const responses = await Promise.all(names.map(stat))
  return names.filter((_, i) => responses[i] === 'true')
}

const expectedUnder = (supervisor: string, { events, differs }: Directory) =>
  supervisor === 's6' ? (differs?.s6 ?? events) : events

const eventsOf = (supervisor: string, { name }: Directory) =>
  linesOf(join(tier.directory, supervisor, name, 'events'))

/**
 * Returns true once the service has logged all the events that are expected before the supervisor is
 * stopped.
 */
function hasBegun(supervisor: string, directory: Directory): boolean {
  const { before = expectedUnder(supervisor, directory).length } = directory
  return eventsOf(supervisor, directory).length >= before
}

for (const directory of DIRECTORIES)
  test(`a service directory ${directory.does}`, () => {
    for (const supervisor of ['s6', 'muster'])
      expect(eventsOf(supervisor, directory)).toEqual(expectedUnder(supervisor, directory))
    if (directory.isReady === undefined) return
    expect(ready['s6']?.includes(directory.name)).toBe(directory.isReady)
    expect(ready['muster']?.includes(directory.name)).toBe(directory.isReady)
  })

test('a web server from a service directory joins a pool if muster.yaml names the pool', async () => {
  await using site = await Tier.open()
  const balancer = site.balancer()
  const directory = join(site.directory, 'services')
  const env = `export HOST=${site.ip(2)} SERVER_IP=${site.ip(2)} SERVER_NAME=web-2`
  mkdirSync(join(directory, 'web'), { recursive: true })
  const run = `${SH}${env}\nexec ${process.execPath} ${WEBAPP}\n`
  writeFileSync(join(directory, 'web/run'), run, { mode: 0o755 })
  site.muster('web-2', 2, {
    cluster: { join: [site.gossip(1)] },
    services_dir: directory,
    services: { web: { pool: 'web', port: site.ports.web } },
  })
  await untilReady(balancer, ['web-2'])
  expect(await ask(site.site)).toBe('web-2')
})
