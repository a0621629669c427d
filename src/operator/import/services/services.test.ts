import * as fc from 'fast-check'
import { expect, test } from 'vitest'
import { parse } from 'yaml'
import { hostWith } from '../../../../test/support/import-host.ts'
import { service } from '../../../host/supervisor/schema.ts'
import { addToMusterYaml, differencesText, importFile, yamlWithoutSecrets } from '../index.ts'

const CONF = '/etc/supervisord.conf'

/**
 * Imports a file. In the result, `named` lists the effect, line number and text of each difference that
 * refers to a line.
 */
function imported(path: string, text: string, files = {}) {
  const result = importFile({ path, text }, hostWith(files))
  const { differences = [] } = result
  const options = { path: 'muster.yaml', text: '', template: '', newKey: 'KEY', force: false }
  const yaml = addToMusterYaml([result], options)
  const named = differences.flatMap(({ effect, line, text: quote }) =>
    line === undefined ? [] : `${effect} ${line} ${quote}`,
  )
  const isRefused = differences.some(({ effect }) => effect === 'refused')
  const services = parse(yaml)?.services ?? {}
  if (!isRefused) for (const settings of Object.values(services)) service.parse(settings)
  const shown = () => yamlWithoutSecrets(yaml, [result])
  return { services, yaml, shown, named, differences, isRefused, printed: differencesText(differences) }
}

test("a program's port is guessed from its options or PORT, ignoring ports that it connects to", () => {
  const settingsOf = (lines: string) => imported(CONF, `[program:a]\n${lines}`).services.a
  expect(settingsOf('command=a --bind 127.0.0.1:81')).toMatchObject({ port: 81, ip: '127.0.0.1' })
  expect(settingsOf('command=a\nenvironment=PORT=8080').port).toBe(8080)
  expect(settingsOf('command=ssh -p 2222 --db db:5432 --redis-port 6379').port).toBeUndefined()
})

test('all unsupported settings of a program are reported at once, and lines with the same advice are grouped', () => {
  const { named, printed, yaml } = imported(
    CONF,
    '[program:a]\ncommand=a\nstopsignal=STOP\nnew=1\numask=077\nnewer=1',
  )
  expect(named.map(line => line.split(' ', 2).join(' ')).sort()).toEqual([
    'behaviour 4',
    'behaviour 5',
    'behaviour 6',
    'refused 3',
  ])
  expect(printed).toContain(
    `${CONF}:4: new=…\n  ${CONF}:6: newer=…\n    Muster does not recognize this line`,
  )
  expect(yaml).toContain(`# changed by the import: ${CONF}:5: umask=077`)
})

test('supervisord programs become services, including those from included files', () => {
  const text = `[supervisord]
logfile=/var/log/supervisord.log
environment=ALL=1
[include]
files = conf.d/*.conf
[program:api]
command=gunicorn app:app -b 0.0.0.0:8001 ; the API
environment=A="1,2",
    B='$HOME'
autorestart=true
[program:seed]
command=/bin/sh -c "echo ran >> seed.txt"
autostart=false
`
  const included = `[program:mail]
Command: python %(here)s/mail.py $x
exitcodes=0,2
stopasgroup=true
[program:once]
command=a
autorestart=false
[program:resize]
command=/usr/bin/resize --listen 91%(process_num)02d
numprocs=2
`
  const { services, named } = imported(CONF, text, { '/etc/conf.d/a.conf': included })
  const common = { cwd: '/', ignore_sigpipe: true, env: { ALL: '1' } }
  const resize = (port: number) => ({
    ...common,
    command: `/usr/bin/resize --listen ${port}`,
    port,
    restart: { stop_on: [0] },
  })
  expect(services).toEqual({
    api: {
      ...common,
      command: 'gunicorn app:app -b 0.0.0.0:8001',
      env: { ALL: '1', A: '1,2', B: '$HOME' },
      port: 8001,
    },
    mail: {
      ...common,
      command: "python /etc/conf.d/mail.py '$x'",
      restart: { success: [2], stop_on: [0, 2] },
      stop: { to: 'all' },
    },
    once: { ...common, command: 'a', restart: { when: 'never' } },
    'resize-0': resize(9100),
    'resize-1': resize(9101),
  })
  expect(named).toContain('none 13 autostart=false')
  expect(
    Object.keys(imported(CONF, '[program:a]\ncommand=sleep 504\nnumprocs=4').services),
  ).toHaveLength(4)
})

const START = '[program:shop]\ncommand=/bin/shop\n'
const SECTIONS = ['', '', '', '[supervisord]\n', '[eventlistener:a]\n', '[group:a]\n', '[DEFAULT]\n']
const KEYS =
  `command directory user environment numprocs autostart autorestart exitcodes startsecs startretries stopsignal stopwaitsecs
  stopasgroup killasgroup priority umask stdout_logfile serverurl`.split(/\s+/)
/** Matches lines that only restate a default, and therefore change nothing. */
const DEFAULT_LINE = /^(autostart=yes|stopasgroup=(false|0)|exitcodes=0|user=0)$/
const VALUES = fc.oneof(
  fc.constantFrom(
    'yes',
    'false',
    '0',
    '3',
    '5min',
    'shop',
    '/srv',
    'A=1',
    'TERM',
    'always',
    '"a',
    '%z',
    '-/bin/a $B',
  ),
  // The suffix rules out meaningful words such as "no".
  fc.stringMatching(/^[!-"$-:<-[\]-~][ -"$-:<-[\]-~]{0,8}qz$/),
)

test('every line of a supervisord.conf either changes the settings or is reported', async () => {
  const key = fc.oneof(
    { arbitrary: fc.constantFrom(...KEYS), weight: 4 },
    fc.stringMatching(/^[a-z]{9,12}$/),
  )
  const line = fc.oneof(
    { arbitrary: fc.tuple(key, VALUES).map(pair => pair.join('=')), weight: 9 },
    key,
  )
  const before = imported(CONF, START).services
  const isAccounted = (section: string, added: string) => {
    fc.pre(!DEFAULT_LINE.test(added))
    const { services, differences } = imported(CONF, `${START}${section}${added}\n`)
    const number = `${START}${section}`.split('\n').length
    if (!differences.some(difference => difference.line === number))
      expect(services).not.toEqual(before)
  }
  await fc.assert(fc.property(fc.constantFrom(...SECTIONS), line, isAccounted), { numRuns: 300 })
})

test('the reported differences never contain a secret', () => {
  const program =
    '[program:a]\ncommand=a "hunter\nenvironment=A=hunter@x\npassword=hunter\nnew=hunter\nhunter\nhunter2x=='
  expect(imported(CONF, program).printed).not.toContain('hunter')
})

test('the printed settings never show the value of an environment variable, even inside a command', () => {
  const { yaml, shown } = imported(
    CONF,
    '[program:a]\ncommand=/bin/shop %(ENV_A)s\nenvironment=A=hunter',
  )
  expect(yaml).toContain('hunter')
  expect(shown()).not.toContain('hunter')
  expect(shown()).toMatch(/cwd: \/[^]*A: "\*\*\*"/)
})

test("programs from a file in a user's home directory run as that user", () => {
  const { services, printed } = imported(
    '/home/shop/supervisord.conf',
    '[program:a]\ncommand=%(ENV_HOME)s/a\n[program:b]\ncommand=b\nuser=root',
  )
  expect(services.a).toMatchObject({ user: 'shop', command: '/home/shop/a' })
  expect(services.b.user).toBeUndefined()
  expect(printed).toContain('run as shop, not as root')
})

test.for([
  ['/home/shop/supervisord.conf', '[program:a]\ncommand=a\nuser=root'],
  ['/home/shop/supervisord.conf', '[supervisord]\nuser=root\n[program:a]\ncommand=a'],
  [CONF, '[supervisord]\n[include]\nfiles=/home/shop/a.conf'],
])(
  "running a program as root from a user's file needs the operator's approval: %s with %j",
  ([path = '', text = '']) => {
    const files = { '/home/shop/a.conf': '[program:a]\ncommand=a' }
    expect(imported(path, text, files).differences).toContainEqual(
      expect.objectContaining({
        effect: 'behaviour',
        advice: expect.stringContaining('shop can change'),
      }),
    )
  },
)

test("running a program from a user's file as another user needs the operator's approval", () => {
  const path = '/home/shop/supervisord.conf'
  expect(imported(path, '[program:a]\nuser=postgres\ncommand=a').differences).toContainEqual(
    expect.objectContaining({ effect: 'behaviour', path }),
  )
})

test("common variables from supervisord's own environment are substituted and reported, and unknown ones are refused", () => {
  const start = '[supervisord]\nenvironment=A=1\n[program:a]\nuser=shop\n'
  const { services, named } = imported(CONF, `${start}command=%(ENV_HOME)s/a %(ENV_A)s`)
  expect(services.a.command).toBe('/root/a 1')
  expect(named).toContain('behaviour 5 command=…')
  expect(imported(CONF, `${start}command=a %(ENV_B)s`).named).toContain('refused 5 command=…')
})
