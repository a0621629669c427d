import { execFileSync } from 'node:child_process'
import fc from 'fast-check'
import { expect, test } from 'vitest'
import { parse } from 'yaml'
import { hostWith } from '../../../../test/support/import-host.ts'
import { service } from '../../../host/supervisor/schema.ts'
import { addToMusterYaml, differencesText, importFile, yamlWithoutSecrets } from '../index.ts'

const UNIT = '/etc/systemd/system/shop.service'
const CONF = '/etc/supervisord.conf'
const PROCFILE = '/srv/app/Procfile'

/** Imports a file. `named` has the effect, line and text of each difference that has a line. */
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

/** Imports a unit whose line 3 is the first of `lines`. */
function unit(lines: string, files = {}) {
  const result = imported(UNIT, `[Service]\nExecStart=/bin/shop\n${lines}\n`, files)
  return { ...result, settings: result.services.shop }
}

test('a unit becomes a service with its command, user, directory, variables and the defaults of systemd', () => {
  const text = `[Unit]
Description=Shop
After=network.target

[Service]
User=900
Group=shop
WorkingDirectory=~
Environment=NODE_ENV=production "TITLE=Shop & more" DEBUG=0
Environment=PORT=8080
EnvironmentFile=-/etc/default/shop
ExecStart=/usr/bin/node server.js \\
# a comment
  --name "%p 1" --glob *.js \${TITLE} $DEBUG

[Install]
WantedBy=multi-user.target
`
  const { services, named } = imported(UNIT, text, {
    '/etc/default/shop': "# secret\nDB='a b'\nDEBUG=1\n",
  })
  expect(services.shop).toEqual({
    command: `/usr/bin/node server.js --name 'shop 1' --glob '*.js' "$TITLE" $DEBUG`,
    cwd: '/home/shop',
    user: 'shop',
    no_new_privileges: false,
    ignore_sigpipe: true,
    env: { NODE_ENV: 'production', TITLE: 'Shop & more' },
    env_file: ['/etc/default/shop'],
    port: 8080,
    restart: { when: 'never' },
    stop: { to: 'all', timeout: '90s' },
  })
  expect(named).toEqual(['none 12 ExecStart=…']) // the port is a guess
})

test.for([
  ['MemoryMax=1.5G\nMemoryLimit=1G\nRestart=always', '1536m', 'none'],
  ['MemoryLimit=104857600\nRestart=always', '100m', 'none'],
  ['MemoryMax=50%\nRestart=always', undefined, 'behaviour'],
  ['MemoryMax=512M', '512m', 'behaviour'],
  ['MemoryMax=infinity', undefined, undefined],
] as const)('the memory limit of a unit with %j becomes mem_limit', ([lines, limit, effect]) => {
  const { settings, named } = unit(lines)
  expect(settings.mem_limit).toBe(limit)
  expect(named.find(text => text.includes('Memory'))?.split(' ')[0]).toBe(effect)
})

test.for<[string, object]>([
  ['TimeoutStopSec=5min', { stop: { timeout: '300s' } }],
  ['TimeoutStopSec=9\nTimeoutSec=1min 1.5s', { stop: { timeout: '61500ms' } }],
  ['TimeoutStopSec=0', { stop: { timeout: '86400s' } }],
  ['IgnoreSIGPIPE=yes', { ignore_sigpipe: true }],
  ['IgnoreSIGPIPE=no', { restart: { success: ['SIGPIPE'] } }],
  ['KillSignal=3', { stop: { signal: 'SIGQUIT' } }],
  ['Restart=on-failure\nRestartSec=2', { restart: { when: 'on-failure', min: '2s', max: '2s' } }],
  [
    'SuccessExitStatus=1\nSuccessExitStatus=\nSuccessExitStatus=143 TEMPFAIL',
    { restart: { success: [143, 75] } },
  ],
  ['RestartPreventExitStatus=255 ABRT', { restart: { stop_on: [255, 'SIGABRT'] } }],
  ['Environment=A=1\nEnvironment=\nEnvironment=B="x\\ty" C=%%$D', { env: { B: 'x\ty', C: '%$D' } }],
  [
    'ExecStart=\nExecStart=/bin/a --name %H --cache %C/a',
    { command: '/bin/a --name web-1.example.org --cache /var/cache/a' },
  ],
  ['ExecStartPre=/bin/mkdir -p /run/notes', { before: ['/bin/mkdir -p /run/notes'] }],
  [
    'ExecStartPre=-/bin/a ; /bin/b \\;',
    { before: [{ command: '/bin/a', may_fail: true }, "/bin/b ';'"] },
  ],
  ['User=shop\nExecStartPre=+/bin/a', { before: [{ command: '/bin/a', as_root: true }] }],
  [
    'User=shop\nRuntimeDirectory=a/b a',
    {
      before: [
        { command: 'install -d -m 755 -o shop -g 900 /run/a', as_root: true },
        'install -d -m 755 /run/a/b',
      ],
      env: { RUNTIME_DIRECTORY: '/run/a:/run/a/b' },
    },
  ],
  ['ExecStart=\nExecStart=/bin/a --bind 127.0.0.1:81', { port: 81, ip: '127.0.0.1' }],
])('the lines %j of a unit keep their meaning', ([lines, expected]) => {
  const { settings, named } = unit(lines)
  expect(settings).toMatchObject(expected)
  expect(named.filter(line => !line.startsWith('none'))).toEqual([])
})

test('a port to which a program connects is not taken for its own', () => {
  expect(
    unit('ExecStart=\nExecStart=/bin/ssh -p 2222 --db db:5432 --redis-port 6379').settings.port,
  ).toBeUndefined()
})

test.for<[string, string[]]>([
  ['--a $A --b ${A} x$A $$A $NONE ${NONE}', ['--a', '1', '2', '--b', '1  2', 'x$A', '$A', '']],
  ['$O', ['its open']],
  ['$Q ${Q}', ['a b', '*', `'a b' *`]],
  [
    `'it\\'s' a"b c"d \\x41\\s\\. ~ #x && >y \${A:-z}`,
    ["it's", 'ab cd', 'A \\.', '~', '#x', '&&', '>y', '${A:-z}'],
  ],
])('the shell gives a program the same words as systemd for %s', ([args, expected]) => {
  const { command, env } = unit(
    `Environment="A=1  2" "O=it's open" "Q='a b' *"\nExecStart=\nExecStart=/usr/bin/printf %%s| ${args}`,
  ).settings
  expect(execFileSync('/bin/sh', ['-c', command], { env, encoding: 'utf8' })).toBe(
    `${expected.join('|')}|`,
  )
})

test('what systemd ignores among the variables is left out and named', () => {
  const file = 'export MODE=debug\nA=x # y\nB="1\\"\n2" \\\n3\n'
  const { settings, named } = unit('Environment=NAME=Blue Lagoon\nEnvironmentFile=/etc/x', {
    '/etc/x': file,
  })
  expect(settings.env).toEqual({ NAME: 'Blue', A: 'x # y', B: '1"\n23' })
  expect(named).toEqual([
    'none 3 Environment=… Lagoon',
    'none 1 export MODE=…',
    'none 4 EnvironmentFile=/etc/x',
  ])
})

test('a template needs an instance, and drop-ins apply in the order of their names', () => {
  const template = '[Service]\nExecStart=/bin/a --shard %i --verbose\nPrivateTmp=yes\n'
  const path = '/lib/systemd/system/shard@.service'
  expect(imported(path, template).printed).toContain(
    'Name the instance: muster import /lib/systemd/system/shard@NAME.service',
  )
  const { services, named } = imported(path, `${template}[Install]\nDefaultInstance=eu\n`, {
    '/lib/systemd/system/shard@.service.d/1.conf': '[Service]\nEnvironment=HIDDEN=1',
    '/etc/systemd/system/shard@.service.d/1.conf': '[Service]\nEnvironment=A=1 B=1\nPrivateTmp=no',
    '/run/systemd/system/shard@eu.service.d/2.conf': '[Service]\nEnvironment=B=2',
  })
  expect(services['shard-eu'].command).toBe('/bin/a --shard eu --verbose')
  expect(services['shard-eu'].env).toEqual({ A: '1', B: '2' })
  expect(named).toEqual(['none 5 DefaultInstance=eu'])
})

test('all that a unit loses is named at once, and lines with the same advice stand together', () => {
  const { named, printed, yaml } = unit(
    'StandardInput=socket\nType=forking\nUser=%z%q\nEnvironmentFile=/no\nTimeoutStopSec=5 mins\nDynamicUser=yes\nProtectHome=yes\nNewKey=1\nPrivateTmp=yes',
  )
  expect(named.map(line => line.split(' ', 2).join(' ')).sort()).toEqual([
    ...[10, 11, 9].map(line => `behaviour ${line}`),
    ...[3, 4, 5, 6, 7, 8].map(line => `refused ${line}`),
  ])
  expect(printed).toContain(`${UNIT}:3: StandardInput=socket\n    Muster has no socket activation`)
  expect(printed).toContain('Write the value of %z and %q there')
  expect(printed).toContain(
    `${UNIT}:9: ProtectHome=yes\n  ${UNIT}:11: PrivateTmp=yes\n    Muster has no sandbox`,
  )
  expect(yaml).toContain(`# not as before: ${UNIT}:9: ProtectHome=yes`)
})

test('a timer, and a step in which root would follow the links of a user, are named', () => {
  expect(unit('', { '/etc/systemd/system/shop.timer': '' }).printed).toContain('Muster has no timers')
  expect(unit('User=shop\nStateDirectory=a\nExecStartPre=+/bin/chown shop /var/lib/a/b').named).toEqual(
    ['refused 5 ExecStartPre=…'],
  )
})

test('programs of supervisord become services, also those of included files', () => {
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

test('each process of a Procfile that needs a port gets its own, and an & at the end is named', () => {
  const text =
    'web: PORT=7100 node site.js\nadmin: node admin.js --listen $PORT\ncss: sleep 600 &\nrelease: rake db:migrate\nno colon\n'
  const { services, named } = imported(PROCFILE, text)
  const cwd = '/srv/app'
  expect(services).toEqual({
    web: {
      command: 'PORT=7100 node site.js',
      release: 'rake db:migrate',
      cwd,
      port: 7100,
      pool: 'web',
    },
    admin: { command: 'node admin.js --listen $PORT', cwd, port: 3100 },
    css: { command: 'sleep 600', cwd },
  })
  expect(named.filter(line => line.startsWith('behaviour'))).toEqual([
    'behaviour 3 css: … &',
    'behaviour 5 ',
  ])
})

test('the .env of a Procfile is read like an env_file, and what other tools read otherwise is named', () => {
  const files = {
    '/srv/app/.env': 'PORT=5000 # web\nexport SECRET=a#b\nKEY="a\nb"\nURL=${HOST}/x\nA: 1\n',
  }
  const { services, named } = imported(PROCFILE, 'web: node app.js\n', files)
  expect(services.web.env).toEqual({ SECRET: 'a#b', KEY: 'a\nb', URL: '${HOST}/x' })
  expect(services.web.port).toBe(5000)
  expect(named.slice(0, 2)).toEqual(['behaviour 5 URL=…', 'behaviour 6 '])
})

/** For each reader: a file whose last line is in the section under test, its keys, and the lines that say what holds anyway. */
const READERS = [
  {
    path: UNIT,
    start: '[Service]\nUser=shop\nExecStart=/bin/shop\n',
    sections: ['', '', '', '[Unit]\n', '[Install]\n', '[Other]\n'],
    keys: `ExecStart ExecStartPre ExecStop Environment EnvironmentFile WorkingDirectory User Group DynamicUser Type Restart RestartSec
      KillSignal KillMode TimeoutSec TimeoutStopSec SuccessExitStatus RestartPreventExitStatus RuntimeDirectory StateDirectory StandardInput
      StandardOutput NoNewPrivileges PrivateTmp LimitNOFILE UMask After WantedBy ConditionPathExists Sockets`,
    isDefault: /^(DynamicUser|NoNewPrivileges|PrivateTmp)=(false|0)$|^User=shop$|^Group=shop$/,
  },
  {
    path: CONF,
    start: '[program:shop]\ncommand=/bin/shop\n',
    sections: ['', '', '', '[supervisord]\n', '[eventlistener:a]\n', '[group:a]\n', '[DEFAULT]\n'],
    keys: `command directory user environment numprocs autostart autorestart exitcodes startsecs startretries stopsignal stopwaitsecs
      stopasgroup killasgroup priority umask stdout_logfile serverurl`,
    isDefault: /^(autostart=yes|stopasgroup=(false|0)|exitcodes=0|user=0)$/,
  },
]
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
  fc.stringMatching(/^[!-"$-:<-[\]-~][ -"$-:<-[\]-~]{0,8}qz$/), // no word such as "no"
)

test.for(READERS)(
  'no line of $path can be dropped: it changes the settings, or it is named',
  ({ path, start, sections, keys, isDefault }) => {
    const key = fc.oneof(
      { arbitrary: fc.constantFrom(...keys.split(/\s+/)), weight: 4 },
      fc.stringMatching(/^[a-z]{9,12}$/),
    )
    const line = fc.oneof(
      { arbitrary: fc.tuple(key, VALUES).map(pair => pair.join('=')), weight: 9 },
      key,
    )
    const before = imported(path, start).services
    const isAccounted = (section: string, added: string) => {
      fc.pre(!isDefault.test(added))
      const { services, differences } = imported(path, `${start}${section}${added}\n`)
      const number = `${start}${section}`.split('\n').length
      if (!differences.some(difference => difference.line === number))
        expect(services).not.toEqual(before)
    }
    fc.assert(fc.property(fc.constantFrom(...sections), line, isAccounted), { numRuns: 300 })
  },
)

test('no line of a Procfile can be dropped', () => {
  const line = fc.oneof(
    VALUES,
    fc.tuple(fc.constantFrom('web', 'release', 'a', ' a', 'a.b'), VALUES).map(pair => pair.join(': ')),
  )
  const isAccounted = (lines: string[]) => {
    const { services, differences } = imported(PROCFILE, lines.join('\n'))
    for (const [index, text] of lines.entries()) {
      const [name = '', ...command] = text.split(':')
      if (!differences.some(difference => difference.line === index + 1))
        expect([services[name].command].flat().at(-1)).toBe(command.join(':').trim())
    }
  }
  fc.assert(fc.property(fc.array(line, { maxLength: 5 }), isAccounted))
})

test('no difference prints a secret', () => {
  const lines = [
    'Environment=PASSWORD=two hunter',
    'Environment="A=hunter',
    'Environment=A=hunter%z',
    'ExecStop=/bin/a hunter',
    'ExecStartPre=a/b hunter',
    'SetCredential=a:hunter',
    'Password=hunter',
    'hunter',
    'hunter2x==',
    'EnvironmentFile=/etc/x',
  ]
  const program = '[program:a]\ncommand=a "hunter\nenvironment=A=hunter@x\npassword=hunter\nhunter'
  const results = [
    unit(lines.join('\n'), { '/etc/x': 'export A=hunter\nhunter\nhunter/x=\n' }),
    imported(CONF, program),
    imported(PROCFILE, 'a: b hunter &\nhunter', { '/srv/app/.env': 'A=$HOME-hunter\nhunter' }),
  ]
  for (const { printed } of results) expect(printed).not.toContain('hunter')
})

test('the settings that are printed have no value of a variable, also not in a command', () => {
  const results = [
    unit(
      `User=shop\nEnvironment=A=hunter "B=it's hunter2"\nEnvironmentFile=/etc/x\nExecStartPre=+/bin/a \${C}\nExecStart=\nExecStart=/bin/shop $B`,
      { '/etc/x': 'C=hunter3' },
    ),
    imported(CONF, '[program:a]\ncommand=/bin/shop %(ENV_A)s\nenvironment=A=hunter'),
    imported(PROCFILE, 'web: /bin/shop', { '/srv/app/.env': 'A=hunter' }),
  ]
  for (const { yaml, shown } of results) {
    expect(yaml).toContain('hunter')
    expect(shown()).not.toContain('hunter')
    expect(shown()).toMatch(/cwd: \/[^]*A: "\*\*\*"/)
  }
})

test("programs of a file in a user's directory run as that user", () => {
  expect(imported('/home/shop/app/Procfile', 'web: a').services.web.user).toBe('shop')
  const { services, printed } = imported(
    '/home/shop/supervisord.conf',
    '[program:a]\ncommand=%(ENV_HOME)s/a\n[program:b]\ncommand=b\nuser=root',
  )
  expect(services.a).toMatchObject({ user: 'shop', command: '/home/shop/a' })
  expect(services.b.user).toBeUndefined()
  expect(printed).toContain('run as shop, not as root')
})

const HOME_UNIT = '/home/shop/a.service'
test.for([
  ['/home/shop/supervisord.conf', '[program:a]\ncommand=a\nuser=root'],
  ['/home/shop/supervisord.conf', '[supervisord]\nuser=root\n[program:a]\ncommand=a'],
  [CONF, '[supervisord]\n[include]\nfiles=/home/shop/a.conf'],
  [HOME_UNIT, '[Service]\nExecStart=/bin/a'],
  [HOME_UNIT, '[Service]\nUser=shop\nExecStart=+/bin/a'],
  [HOME_UNIT, '[Service]\nUser=shop\nExecStart=/bin/a\nExecStartPre=+/bin/b'],
  [HOME_UNIT, '[Service]\nUser=shop\nExecStart=/bin/a\nStateDirectory=dpkg'],
  [UNIT, '[Service]\nExecStart=/bin/a\nEnvironmentFile=/home/shop/env'],
])("root obeys a user's file only if the operator accepts it: %s with %j", ([path = '', text = '']) => {
  const files = { '/home/shop/a.conf': '[program:a]\ncommand=a', '/home/shop/env': 'A=1' }
  expect(imported(path, text, files).differences).toContainEqual(
    expect.objectContaining({
      effect: 'behaviour',
      advice: expect.stringContaining('shop can change'),
    }),
  )
})

test.for([
  ['a template', '/etc/systemd/system/a@1.service', '/etc/systemd/system/a@.service'],
  ['an empty drop-in', UNIT, `${UNIT}.d/user.conf`],
])('a unit of root needs acceptance if a user can change %s', ([, path = '', foreign = '']) => {
  const host = {
    ...hostWith({ [foreign]: '' }),
    writersOf: (file: string) => (file === foreign ? ['shop'] : []),
  }
  expect(importFile({ path, text: '[Service]\nExecStart=/bin/a' }, host).differences).toContainEqual(
    expect.objectContaining({ effect: 'behaviour', path: foreign }),
  )
})

test.for([
  [HOME_UNIT, '[Service]\nUser=postgres\nExecStart=/bin/a'],
  [HOME_UNIT, '[Service]\nUser=shop\nExecStart=/bin/a\nEnvironmentFile=/root/secrets'],
  ['/home/shop/Procfile', '[program:a]\nuser=postgres\ncommand=a'],
])(
  "a user's file gets no other user's rights without acceptance: %s with %j",
  ([path = '', text = '']) => {
    expect(imported(path, text, { '/root/secrets': 'A=1' }).differences).toContainEqual(
      expect.objectContaining({ effect: 'behaviour', path }),
    )
  },
)

test("a user's unit that gives root nothing to do needs no acceptance", () => {
  const text = '[Service]\nUser=shop\nExecStart=/bin/a\nEnvironmentFile=/home/shop/env'
  const { differences } = imported(HOME_UNIT, text, { '/home/shop/env': 'A=1' })
  expect(differences.filter(({ effect }) => effect !== 'none')).toEqual([])
})

test("the usual variables of supervisord's own environment are put in and named, and others are refused", () => {
  const start = '[supervisord]\nenvironment=A=1\n[program:a]\nuser=shop\n'
  const { services, named } = imported(CONF, `${start}command=%(ENV_HOME)s/a %(ENV_A)s`)
  expect(services.a.command).toBe('/root/a 1')
  expect(named).toContain('behaviour 5 command=…')
  expect(imported(CONF, `${start}command=a %(ENV_B)s`).named).toContain('refused 5 command=…')
})

test.for([
  ["/usr/sbin/nginx -g 'daemon on;'", "-g 'daemon off;'"],
  ['-/usr/bin/pg_ctlcluster 15-main start', '--foreground before'],
  ['/usr/sbin/tinyproxy', 'with -d'],
  ['/opt/other --like /usr/sbin/nginx', 'Look for an option'],
])('the refusal of a forking unit says how %s stays in the foreground', ([command, advice = '']) => {
  expect(unit(`Type=forking\nExecStart=\nExecStart=${command}`).printed).toContain(advice)
})
