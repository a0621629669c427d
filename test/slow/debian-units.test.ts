/** Imports every service unit of Debian's servers, and compares the result with what systemd reads. Installs nothing. */
import { execFileSync, spawnSync } from 'node:child_process'
import { existsSync, mkdtempSync, readdirSync, readFileSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { basename, join } from 'node:path'
import { expect, onTestFinished, test } from 'vitest'
import { parse } from 'yaml'
import { thisHost } from '../../src/cli/host/import-host.ts'
import { parseEnvFile } from '../../src/base/tools/index.ts'
import {
  addToMusterYaml,
  type ImportHost,
  importFile,
  templateOf,
} from '../../src/operator/import/index.ts'
import { service } from '../../src/host/supervisor/schema.ts'

const PACKAGES =
  `apache2 beanstalkd bind9 caddy coturn dnsmasq docker-registry dovecot-core etcd-server influxdb lighttpd
  mariadb-server memcached mosquitto nats-server nginx-common openssh-server pgbouncer php8.2-fpm postgresql-common prometheus
  prometheus-alertmanager prometheus-blackbox-exporter prometheus-node-exporter prometheus-pushgateway rabbitmq-server
  redis-server squid tinyproxy tomcat10 unbound varnish vsftpd`.split(/\s+/)
const UNITS = '/lib/systemd/system'

test('each unit of 33 Debian servers is read as systemd reads it, or its difference is named', {
  tags: 'endurance',
}, () => {
  const root = mkdtempSync(join(tmpdir(), 'muster-units-'))
  onTestFinished(() => rmSync(root, { recursive: true }))
  execFileSync('apt-get', ['download', '-q', ...PACKAGES], { cwd: root, stdio: 'pipe' })
  const unpack = 'dpkg --fsys-tarfile "$0" | tar -x --wildcards "./etc/default/*" "*/systemd/system/*"'
  for (const name of readdirSync(root)) spawnSync('sh', ['-c', unpack, name], { cwd: root })
  const host: ImportHost = {
    ...thisHost,
    readFile: path => thisHost.readFile(`${root}${path}`),
    listDirectory: path => thisHost.listDirectory(`${root}${path}`),
    realPath: path => thisHost.realPath(`${root}${path}`),
  }
  const paths = [UNITS, `/usr${UNITS}`].flatMap(folder =>
    (host.listDirectory(folder) ?? [])
      .filter(name => name.endsWith('.service'))
      .map(name => `${folder}/${name.replace('@.', '@main-1.')}`),
  )
  const outcomes = paths.map(path => `${compare(root, host, path)} ${basename(path)}`)
  console.log(outcomes.sort().join('\n'))
  expect(outcomes.filter(outcome => !outcome.startsWith('refused')).length).toBeGreaterThan(25)
})

/** @returns the worst effect among the differences */
function compare(root: string, host: ImportHost, path: string): string {
  const imported = importFile(
    { path, text: host.readFile(path) ?? host.readFile(templateOf(path)) ?? '' },
    host,
  )
  const effects = (imported.differences ?? []).map(({ effect }) => effect)
  const dump = dumpOf(root, basename(path))
  const [type] = dump('Type')
  if (/forking|oneshot/.test(type ?? '')) expect.soft(effects, path).toContain('refused')
  if (effects.includes('refused')) return `refused (${type})`
  const yaml = addToMusterYaml([imported], {
    path: '',
    text: '',
    newKey: '',
    template: '',
    force: false,
  })
  const settings = service.parse(Object.values(parse(yaml).services)[0])
  const { command, before = [], user = 'root', cwd, env, env_file = [], port, stop, restart } = settings
  const variables = Object.assign(
    { ...(port && { PORT: String(port) }) },
    ...env_file.map(file => parseEnvFile(host.readFile(file) ?? '')),
    env,
  )
  const theirs = variablesIn(root, dump)
  const isNamed = (key: string) =>
    imported.differences?.some(({ text, effect }) => text.startsWith(`${key}=`) && effect !== 'none')
  const steps = before.filter(step => !/^(install -d|mkdir -p) -m /.test(String(step.command)))
  const [stopMs, restartMs] = [dump('TimeoutStopSec'), dump('RestartSec')].map(msOf)
  expect
    .soft(
      {
        commands: [...steps.map(step => step.command), command].map(line => wordsOf(line, variables)),
        user,
        cwd,
        variables: without(variables, /^PORT$|_DIRECTORY$/),
        stop: [stop.signal, stop.timeout, stop.to === 'all'],
        restart: [
          isNamed('Restart') ? dump('Restart')[0] : (restart.when ?? 'always').replace('never', 'no'),
          restart.min,
        ],
        stepTimeouts: steps.map(step => step.timeout),
      },
      path,
    )
    .toEqual({
      commands: [...dump('ExecStartPre'), ...dump('ExecStart')].map(line => expanded(line, theirs)),
      user: dump('User')[0] ?? 'root',
      cwd: dump('WorkingDirectory')[0],
      variables: without(theirs, /^PORT$/),
      stop: [dump('KillSignal')[0], stopMs, dump('KillMode')[0] === 'control-group'],
      restart: [dump('Restart')[0], restartMs],
      stepTimeouts: dump('ExecStartPre').map(() => msOf(dump('TimeoutStartSec'))),
    })
  return effects.includes('behaviour') ? 'named' : 'same'
}

type Dump = (key: string) => string[]
type Variables = Record<string, string>

/** Lets systemd load a unit. Its commands are under their keys, too. */
function dumpOf(root: string, name: string): Dump {
  const env = {
    ...process.env,
    SYSTEMD_LOG_LEVEL: 'debug',
    SYSTEMD_UNIT_PATH: `${root}${UNITS}:${root}/usr${UNITS}:`,
  }
  const { stdout } = spawnSync('systemd-analyze', ['verify', '--man=no', name], {
    env,
    encoding: 'utf8',
    stdio: ['ignore', 'pipe', 'ignore'],
  })
  const entries: [string, string][] = []
  let commandKey = ''
  for (const [, key = '', value = ''] of stdout.matchAll(/^\t+([^:\n]+): ?(.*)$/gm)) {
    if (key.startsWith('-> ')) commandKey = key.slice(3)
    entries.push([key === 'Command Line' ? commandKey : key, value])
  }
  return wanted => entries.filter(([key]) => key === wanted).map(([, value]) => value)
}

/** systemd reads the files only at the start. For Debian's own files, a shell gives the same. */
function variablesIn(root: string, dump: Dump): Variables {
  const files = dump('EnvironmentFile')
    .map(path => `${root}${path.replace(/^-/, '')}`)
    .filter(existsSync)
  const script = `set -a\n${files.map(path => readFileSync(path, 'utf8')).join('\n')}\nenv -0 -u PWD`
  const ofFiles = execFileSync('/bin/sh', ['-c', script], { env: {}, encoding: 'utf8' }).split('\0')
  return Object.fromEntries(
    [...dump('Environment'), ...ofFiles].filter(Boolean).map(pair => pair.split(/=(.*)/s, 2)),
  )
}

/** Returns the arguments that a command gives to its program. */
function wordsOf(command: string | readonly string[], env: Variables): readonly string[] {
  if (typeof command !== 'string') return command
  return execFileSync('/bin/sh', ['-c', `printf '%s\\0' ${command}`], { env, encoding: 'utf8' })
    .split('\0')
    .slice(0, -1)
}

function expanded(line: string, variables: Variables): string[] {
  return wordsOf(line, {}).flatMap(word =>
    /^\$\w+$/.test(word)
      ? (variables[word.slice(1)]?.match(/\S+/g) ?? [])
      : word.replace(/\$\$|\$\{(\w+)\}/g, (_, name?: string) =>
          name === undefined ? '$' : (variables[name] ?? ''),
        ),
  )
}

/** The import names that "infinity" becomes 24 hours. */
function msOf([span = '']: readonly string[]): number {
  const text = execFileSync('systemd-analyze', ['timespan', span], { encoding: 'utf8' })
  return Math.min(86_400_000, Number(/s: (\d+)/.exec(text)?.[1]) / 1000)
}

function without(variables: Variables, names: RegExp): Variables {
  return Object.fromEntries(Object.entries(variables).filter(([name]) => !names.test(name)))
}
