import * as fc from 'fast-check'
import Handlebars from 'handlebars'
import { expect, test } from 'vitest'
import { differencesText } from '../differences.ts'
import { SERVER_KEYWORDS } from './server-keywords.ts'
import { escapeBraces, importHaproxy } from './template.ts'

const PATH = '/old/haproxy.cfg'
const HEAD = 'listen web\n  bind :80\n'

function imported(text: string) {
  const { template = '', differences = [], ...rest } = importHaproxy({ path: PATH, text })
  const members = template.split('\n').filter(line => line.includes('{{server}} {{'))
  return { ...rest, template, differences, printed: differencesText(differences), members }
}

/**
 * Returns the template's `server` line for cluster members, without the parts that are the same in
 * every template.
 */
function memberLine(lines: string): string | undefined {
  const [line] = imported(HEAD + lines).members
  return line?.replace(/^ *server \{\{server\}\} | weight \{\{weight\}\}|\{\{disabledOption\}\}/g, '')
}

const render = (template: string) => Handlebars.create().compile(template, { noEscape: true })({})

test('any text from a haproxy.cfg passes through Handlebars unchanged', async () => {
  const pieces = fc.constantFrom('{', '{{', '}}', '\\', '#each x', '!', '&', 'a', ' ', '\n', '~', '"')
  const text = fc.array(pieces, { maxLength: 12 }).map(parts => parts.join(''))
  await fc.assert(fc.property(text, line => render(escapeBraces(line)) === line))
})

test('no line is dropped, changed or added without being reported as a difference', async () => {
  const known = fc.constantFrom(
    ...`global|defaults|listen a|listen b :81|frontend c|backend d|mode http|bind :80|.if 1|.endif|nbproc 1|nbproc 2
|default-path config|errorfile 503 a.http|contimeout 5|reqadd A:\\ b|load-server-state-from-file global|# {{a}}
|server s 10.0.0.1:80 backup|server t host|server-template n 2 10.0.0.2:80|default-server disabled|disabled|`.split(
      /\n?\|/,
    ),
  )
  const line = fc.oneof({ weight: 5, arbitrary: known }, { weight: 1, arbitrary: fc.string() })
  let named = 0
  await fc.assert(
    fc.property(fc.array(line, { maxLength: 25, size: 'max' }), middle => {
      // The number makes each line unique.
      const lines = ['frontend f', 'bind :1', 'backend e', ...middle].map(
        (text, at) => `${text} #${at}`,
      )
      const { template, differences } = imported(lines.join('\n'))
      fc.pre(template !== '')
      const isNamed = (at: number) => differences.some(({ line }) => line === at + 1)
      const rendered = render(template).split('\n').slice(0, -1)
      const silent = lines.filter((_, at) => !isNamed(at))
      expect(rendered.filter(text => silent.includes(text))).toEqual(silent)
      // Nothing is inserted between two consecutive lines if neither is reported as a difference.
      for (const [at, text] of lines.slice(0, -1).entries())
        if (!isNamed(at) && !isNamed(at + 1))
          expect(rendered[rendered.indexOf(text) + 1]).toBe(lines[at + 1])
      named += lines.length - silent.length
    }),
    { numRuns: 200 },
  )
  expect(named).toBeGreaterThan(200)
})

test('each server option is either copied to the line for members, specific to that server, or reported', async () => {
  const keyword = fc.oneof(
    fc.constantFrom(...SERVER_KEYWORDS.keys()),
    fc.stringMatching(/^new-[a-z]{1,5}$/),
  )
  await fc.assert(
    fc.property(fc.uniqueArray(keyword, { maxLength: 8 }), keywords => {
      const options = keywords.map(word => (SERVER_KEYWORDS.get(word)?.hasValue ? `${word} ssl` : word))
      const { members, differences } = imported(`${HEAD}  server a 10.0.0.1:80 ${options.join(' ')}`)
      for (const [at, word] of keywords.entries()) {
        const { inheritance } = SERVER_KEYWORDS.get(word) ?? {}
        if (inheritance === 'same') expect(members[0]).toContain(` ${options[at]}`)
        if (inheritance === undefined)
          expect(differences).toContainEqual(expect.objectContaining({ line: 3, effect: 'behaviour' }))
      }
    }),
  )
})

test.for([
  ['server a 10.0.0.1:80 check\nserver b 10.0.0.2:80 check backup', '{{address}} check backup'],
  [
    'server a 10.0.0.1:80 check\ndefault-server backup\nserver b 10.0.0.2:80',
    '{{address}} check backup',
  ],
  [
    'server a 10.0.0.1:80\nserver b 10.0.0.2:80\ndefault-server backup\nserver c 10.0.0.3:80',
    '{{address}} check no-backup',
  ],
  ['default-server disabled check\nserver a 10.0.0.1:80 enabled', '{{address}} enabled'],
  [
    'server a 10.0.0.1:80 weight 0\nserver b 10.0.0.2:80 disabled ssl\nserver c 10.0.0.3:80 weight 5',
    '{{address}} check weight 5',
  ],
  ['server a 10.0.0.1 check port 81', '{{ip}}: check port 81'],
  ['server a 10.0.0.1:+1000', '{{ip}}:+1000 check port {{port}}'],
  ['server-template a 3 _http._tcp.shop check resolvers dns', '{{address}} check'],
  [
    'server a 10.0.0.1:80 check guid a cookie backup id 7',
    '{{address}} check cookie {{server}} id {{id}}',
  ],
  ['server a 10.0.0.1:80 check agent-addr 10.0.0.1', '{{address}} check agent-addr {{ip}}'],
  ['server any 0.0.0.0:0', undefined],
  ['disabled\nserver a 10.0.0.1:80\nlisten other\nbind :81', undefined],
] as const)('given the servers %j, a member gets the line %j', ([lines, expected]) => {
  expect(memberLine(lines)).toBe(expected)
})

test('the import says that members will join as backup servers if a backend has only one active server', () => {
  const { printed } = imported(`${HEAD}server main 10.0.0.1:5432\nserver standby 10.0.0.2:5432 backup`)
  expect(printed).toMatch(/:3: server main …\n +Members join as backup servers/)
})

test('the agent does not probe a server with plain HTTP if HAProxy checks it with TLS', () => {
  const settingsFor = (options: string) =>
    imported(`${HEAD}mode http\noption httpchk GET /up\nserver a 10.0.0.1:443 ${options}`).pools?.get(
      'web',
    )
  expect(settingsFor('check')).toEqual({ port: 443, check: { http: '/up' } })
  expect(settingsFor('check ssl')).toEqual({ port: 443 })
})

test('no part of a password is printed, either as a variable name or in an error from HAProxy', () => {
  const { printed, explain } = imported(`${HEAD}  stats auth "admin:pa$hunter"
  reqadd Authorization:\\ hunter
userlist staff
  user ops password $6$hunter$hunter.abc
  user dev insecure-password two hunter
$6$hunter`)
  const alerts = `[ALERT]    (1) : config : parsing [new:7]: 'user' only supports 'password', not 'hunter'.
[ALERT]    (1) : config : parsing [new:8] : unknown keyword '$6$hunter' in 'userlist' section
[ALERT]    (1) : config : parsing [new:3]: unmatched quote at position 14:
  stats auth "admin:hunter`
  const refusals = differencesText(explain?.(alerts, 'new') ?? [])
  expect(printed + refusals).not.toContain('hunter')
  expect(printed).not.toContain(':6')
  expect(refusals.match(/HAProxy refuses/g)).toHaveLength(3)
})

test('the import lists exactly the environment variables that HAProxy reads', () => {
  const { differences } = imported(`global
  setenv OWN 1
${HEAD}  bind ":\${HAPROXY_PORT}"
  server a $APP_ADDRESS
  http-request deny if { env(CLOSED) -m bool }
  http-request set-header A "$OWN \\$ESCAPED $HAPROXY_LOCALPEER" if { path_reg '"$QUOTED"' a$BARE }`)
  const names = differences.flatMap(({ text }) => /\((\w+)\)$/.exec(text)?.[1] ?? [])
  expect(names).toEqual(['HAPROXY_PORT', 'APP_ADDRESS', 'CLOSED'])
})

test.for(['global\n  default-path config\n', ''])(
  'the import says which referenced files must stay in place, given the global section %j',
  global => {
    const { template, printed } = imported(
      `${global}${HEAD}  http-request deny if { path -f closed.txt }`,
    )
    expect(template).toMatch(/^global\n +default-path origin \/old\nlisten web\n/)
    expect(printed).toContain('/old/closed.txt must stay')
  },
)

test('a missing newline is added to the last line, because HAProxy refuses a file without it', () => {
  expect(imported(`${HEAD}  server a 10.0.0.1:80\n  maxconn 9`).template).toMatch(/\n$/)
})

test('all obsolete keywords are reported at once, each with its replacement', () => {
  const { differences, template } = imported(`global
  nbproc 1
listen wiki :80
  clitimeout 5000
  rspadd X-Frame-Options:\\ DENY
  reqidel ^X-Debug:`)
  expect(
    differences.map(({ line, effect, advice }) => `${line} ${effect} ${advice.split(': ').at(-1)}`),
  ).toEqual([
    '2 none HAProxy no longer needs this.',
    expect.stringMatching(/^3 none /),
    '4 none timeout client',
    '5 refused http-response add-header X-Frame-Options "DENY"',
    '6 refused http-request del-header X-Debug',
  ])
  expect(template).toContain('listen wiki\n    bind :80\n  timeout client 5000\n')
})

test('the import warns that logging to /dev/log does not work from a chroot', () => {
  const differencesOf = (global: string) =>
    imported(`global\n  log /dev/log local0\n${global}${HEAD}`).differences
  expect(differencesOf('  chroot /var/lib/haproxy\n')).toMatchObject([{ line: 2, effect: 'behaviour' }])
  expect(differencesOf('')).toEqual([])
})

test("HAProxy's messages use the original file's line numbers, even if the reason for refusing it is only a warning", () => {
  const { explain } = imported(`${HEAD}  server a 10.0.0.1:80\nbackend b\n  server b /a\n  server b /b`)
  const output = `[WARNING]  (1) : config : parsing [new:7]: another server was already defined at line 6.
[ALERT]    (1) : config : Error(s) found in configuration file : new`
  expect(explain?.(output, 'new')).toMatchObject([
    { line: 6, advice: expect.stringContaining('at line 5.') },
  ])
})
