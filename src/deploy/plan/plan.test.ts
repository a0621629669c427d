/**
 * Tests each of the planner's decisions as a row in a table. The hosts are `a`, `b` and `c`, and the
 * first two become the load balancers.
 */
import { expect, test } from 'vitest'
import { DB, type ModelCommand, ModelSite, WEB } from '../../../test/support/model-site.ts'
import type { LanguageName } from '../../application/index.ts'
import type { Agent, System } from '../protocol/survey.ts'
import { findBalancersToKeep } from './balancers.ts'
import type { Facts } from './facts.ts'
import { type Remark, remarkText } from './sentences.ts'
import { stepText } from './step-text.ts'
import { type Plan, withoutInput } from './steps.ts'

interface Row {
  /** Default: three hosts in one private network. */
  readonly networks?: ConstructorParameters<typeof ModelSite>
  /** The commands that ran earlier. The default is one deploy, and `[]` leaves the hosts bare. */
  readonly before?: readonly ModelCommand[]
  /** Changes the site after the commands in `before` have run. */
  readonly change?: (site: ModelSite) => unknown
  /** The command to plan. The default is a deploy of the same code. */
  readonly command?: ModelCommand
  /**
   * The expected refusals, none by default. Each is a code followed by the host, if the refusal names
   * one, such as `disk-full b`.
   */
  readonly refusals?: readonly string[]
  readonly notes?: readonly string[]
  /**
   * The expected steps, each written as its kind followed by its hosts, such as `store a b, switch`.
   */
  readonly steps?: string
  /** A string that the text shown to the user must contain. */
  readonly says?: string
}

const PUBLIC: Row['networks'] & object = ['public', 'public', 'public']
const ROLLBACK = { kind: 'rollback' } as const
const V2 = { version: 2 }
const V3 = { version: 3 }
const ALL = 'store a b c, switch'
const ALL_WITH_BACKUPS = 'store a b c, backups a b c, switch'
const file = (keys: object) => ({ file: keys })
const web = (settings: object, keys: object = {}) =>
  file({ services: { web: { ...WEB, ...settings } }, ...keys })
const db = (settings: object = {}, keys: object = {}) =>
  file({ services: { web: WEB, db: { ...DB, hosts: 'c', ...settings } }, ...keys })
const blog = (keys: object = {}) => web({ domains: 'blog.example.org' }, { name: 'blog', ...keys })
const secret = (TOKEN: string) => ({ ...web({ env: { KEY: '${TOKEN}' } }), variables: { TOKEN } })
const password = (TOKEN: string) => ({
  ...web({ basic_auth: { ada: '${TOKEN}' } }),
  variables: { TOKEN },
})
const admin = (settings: object) =>
  file({
    services: {
      web: WEB,
      admin: { ...WEB, domains: 'shop.example.org/admin', rate_limit: { average: 3 }, ...settings },
    },
  })
const ONE_BALANCER = file({ balancers: ['a'] })
const rename = (old: string, label: string) => (site: ModelSite) =>
  Object.assign(site.host(old), { label })
const lose = (label: string) => (site: ModelSite) => (site.host(label).isDown = true)
const lie = (label: string, words: Partial<Agent>) => (site: ModelSite) =>
  (site.host(label).lie = words)
const system = (label: string, facts: Partial<System>) => (site: ModelSite) =>
  Object.assign(site.host(label).system, facts)
const git = (runningCommit: Facts['runningCommit']) => (site: ModelSite) =>
  (site.others = { dns: {}, runningCommit })
const dnsTo = (ip: string) => (site: ModelSite) =>
  (site.others = { ...site.others, dns: { 'shop.example.org': [ip] } })
const both =
  (...changes: ((site: ModelSite) => unknown)[]) =>
  (site: ModelSite) =>
    changes.forEach(change => change(site))
const NGINX = { listeners: [{ port: 80, program: 'nginx' }] }
const written = (path: string, ...replicas: string[]): Partial<Agent> => ({
  written: replicas.map(replica => ({
    replica,
    paths: [{ path, example: `${path}/a`, kind: 'folder' }],
  })),
})
const WRITTEN = written('uploads', '')
const accept = (...accepts: string[]) => ({ accepts })
const RESTART = accept('database-restarts')
const CONTAINER = { build: {}, port: 80, hosts: 'a' }
const WITH_CONTAINER = { web: { ...WEB, ...CONTAINER }, db: { ...DB, hosts: 'c' } }
const SITE = { build: 'make', static: 'dist', domains: 'www.example.org' }
const withNode = (services: object) => file({ services, packages: ['muster-node-22.1.0'] })
const settings = (digit: string) => ({
  ...db({ volumes: ['data:/data', './conf:/conf:ro'] }),
  source: { secretDigests: { 'settings-db': digit.repeat(32) } },
})
const secretFile = (TOKEN: string) => ({
  ...db({ secrets: { key: '${TOKEN}' } }),
  variables: { TOKEN },
})
const declares = (language: LanguageName, range: string, keys: object, isPreference = false) => ({
  file: keys,
  source: { declarations: [{ language, range, from: 'its-file', isPreference }] },
})
const python = (range: string) => ({ runtimes: { python: range } })
const withLanguages = (site: ModelSite) => {
  for (const host of site.hosts)
    host.system.languages = { python: '3.11.2', php: '8.2.7', go: '1.19.8' }
}

/**
 * Simulates the root user of host `c` forging a `tunnel.json` that claims the address of a managed
 * database.
 */
function forgeTunnel(site: ModelSite, isInside = true): void {
  const self = {
    label: 'c',
    ip: '10.0.5.50',
    isInside,
    publicKey: `${'A'.repeat(43)}=`,
    publicIps: [],
    port: 1,
  }
  Object.assign(site.host('c').survey.network, { tunnelKey: self, tunnel: { self, peers: [] } })
}

function hideAgent(site: ModelSite): void {
  site.host('c').survey.agent = undefined
  site.host('c').system.has = ['systemd']
}

const ROWS: Record<string, Row> = {
  // Common cases
  'fresh hosts on the same network form a cluster': {
    before: [],
    steps: `install a b c, first-balancer a, join b c, build c, ${ALL_WITH_BACKUPS}`,
    says: 'whether the other hosts can reach b and c',
  },
  'fresh hosts with public addresses are connected by a tunnel': {
    networks: PUBLIC,
    before: [],
    steps: `install a b c, tunnel-key a b c, tunnel a b c, first-balancer a, join b c, build c, ${ALL_WITH_BACKUPS}`,
  },
  'more replicas than hosts are refused for a service with a fixed port (S80)': {
    command: web({ port: 3000, scale: 4 }),
    refusals: ['scale-impossible'],
    says: 'a fixed port',
  },
  'more replicas than hosts are refused for a container that publishes a host port (S80)': {
    command: web({ ...CONTAINER, ports: ['8080:80'], scale: 2 }),
    refusals: ['scale-impossible'],
    says: 'a fixed port',
  },
  'more replicas than max_per_host allows are refused (S80)': {
    command: web({ hosts: ['a', 'b'], scale: { min: 5, max: 9, max_per_host: 2 } }),
    refusals: ['scale-impossible'],
    says: 'scale.max_per_host',
  },
  'only scale.min has to fit on the hosts': { command: web({ port: 3000, scale: { min: 3, max: 9 } }) },
  "a container's own port doesn't limit its replicas": { command: web({ ...CONTAINER, scale: 4 }) },
  'a deploy with --skip is not refused because of scale.min': {
    command: { ...web({ port: 3000, scale: 4 }), skipped: ['c'] },
  },
  'repeating a deploy produces no steps and no notes': { steps: '', notes: [] },
  'a second deploy only builds the release and switches to it': {
    command: V2,
    steps: `build c, ${ALL}`,
    notes: [],
    says: 'web: changed (the build)',
  },
  'removing an application does not build anything': {
    command: { kind: 'remove' },
    steps: `${ALL}, withdraw a b c`,
  },
  'removing an application lists its database among the removed services': {
    before: [db()],
    command: { ...db(), kind: 'remove' },
    steps: `${ALL}, withdraw a b c`,
    says: 'this deploy removes web, db',
  },
  'a clean start stops the services only after the release is stored': {
    command: { isClean: true },
    steps: 'build c, store a b c, stop, switch',
  },
  'a host that runs a database is not chosen for the build': {
    before: [db()],
    command: { ...db(), ...V2 },
    steps: `build a, ${ALL}`,
  },
  'hosts with different CPU architectures get one build per architecture': {
    change: system('b', { cpu: 'arm64' }),
    command: V2,
    steps: `build c b, ${ALL}`,
    notes: ['several-builds'],
  },
  'a service named "address" does not cause keepalived to be installed': {
    command: file({ services: { address: { ...WEB, compress: true } } }),
    steps: ALL,
  },
  'a virtual IP causes keepalived to be installed on the load balancers': {
    command: file({ balancer: { address: '10.0.5.99' } }),
    steps: `install a b, ${ALL}`,
  },
  'all refusals are reported together': {
    before: [db()],
    change: both(system('b', { freeKib: 1 }), lie('a', WRITTEN), git('newer')),
    command: {
      ...db({ image: 'other' }, { packages: ['git'] }),
      source: { lfsPointers: ['logo.png'] },
    },
    refusals: ['lfs-pointers', 'commit-missing', 'disk-full b', 'written-files a', 'database-restarts'],
  },

  // The hosts
  'an outdated operating system is refused': {
    before: [],
    change: system('b', { name: 'debian 11' }),
    refusals: ['wrong-system b'],
  },
  'an outdated Python from "packages" is refused, and the message shows the line to add': {
    change: system('b', { languages: { python: '3.11.2' } }),
    command: declares('python', '>=3.12', { packages: ['python3-venv'] }),
    refusals: ['language-unfit b'],
    says: 'runtimes: { python: ">=3.12" }',
  },
  'an outdated PHP is refused before the hosts are provisioned': {
    before: [],
    change: withLanguages,
    command: declares('php', '^8.3', { packages: ['php-xml'] }),
    refusals: ['language-unfit a'],
  },
  'Python is installed from apt if its version matches': {
    change: withLanguages,
    command: file(python('3.11')),
    notes: [],
    says: 'python3-venv',
  },
  'mise is only installed on the build host, and provides the closest matching Python': {
    before: [file({ packages: ['ca-certificates'] })],
    change: withLanguages,
    command: file(python('>=3.8 <3.11')),
    steps: `install c, build c, ${ALL}`,
    says: 'python 3.10 comes from mise',
  },
  'a new version requirement in the code narrows the range in muster.yaml': {
    change: withLanguages,
    command: declares('go', '>=1.22', { runtimes: { go: '>=1.19' } }),
    says: 'go latest comes from mise',
  },
  'a version requirement that contradicts muster.yaml is refused': {
    command: declares('python', '>=3.12', python('3.11')),
    refusals: ['runtime-unfit'],
    says: 'runtimes: { python: ">=3.12" }',
  },
  'a version file that contradicts muster.yaml produces a note': {
    change: withLanguages,
    command: declares('python', '3.13', python('3.11'), true),
    notes: ['runtime-differs'],
  },
  'rolling back to a release with Python from mise does not install or build anything': {
    before: [file(python('3.13')), V2],
    command: ROLLBACK,
    steps: ALL,
  },
  'an unsupported CPU architecture is refused': {
    before: [],
    change: system('b', { cpu: 'riscv64' }),
    refusals: ['wrong-cpu b'],
  },
  'a Muster installation that did not come from apt is not replaced': {
    change: both(system('b', { muster: undefined }), site => (site.host('b').survey.digest = 'other')),
    refusals: ['foreign-muster b'],
  },
  'a host that sends an invalid response is refused, because it may be compromised': {
    change: site =>
      Object.assign(site.others, { failures: [{ host: 'c', problem: 'invalid', isInvalid: true }] }),
    refusals: ['invalid-response c'],
  },
  'two host names that refer to the same member are refused': {
    change: lie('c', { node: 'b' }),
    refusals: ['same-member'],
  },
  'a tunnel without a free address range is refused': {
    networks: PUBLIC,
    before: [],
    async change(site) {
      site.stepsLeft = 3
      await expect(site.run()).rejects.toThrow()
      site.host('a').survey.network.routes = [
        '10.0.0.0/8',
        '100.64.0.0/10',
        '172.16.0.0/12',
        '192.168.0.0/16',
      ]
    },
    refusals: ['tunnel-full a', 'tunnel-full b', 'tunnel-full c'],
  },
  'adding a load balancer is refused unless a listed host has the balancer key': {
    command: blog({ hosts: ['c'] }),
    refusals: ['balancer-key-elsewhere'],
  },
  "a load balancer that has the application's routes cannot be left out of muster.yaml": {
    before: [blog(), file({ hosts: ['a', 'c'], balancers: ['a'] })],
    change: lie('a', { withApplication: ['b'] }),
    command: file({ hosts: ['a', 'c'], balancers: ['a'] }),
    refusals: ['balancer-left-out'],
  },
  'a failover hook must be executable and must read its action': {
    command: {
      source: {
        hooks: [
          {
            setting: 'balancer.failover.hook',
            path: 'dns.sh',
            isExecutable: false,
            readsAction: false,
          },
        ],
      },
    },
    refusals: ['hook-not-executable', 'hook-ignores-action'],
  },
  'a newer version of Muster is not downgraded': {
    change: site => (site.host('b').survey.version = '1.10.0'),
    refusals: ['newer-muster b'],
  },
  'a Muster installation that cannot respond is upgraded before any other step': {
    change: site => (site.host('a').muster = undefined),
    steps: 'install a',
    says: 'all other steps',
  },
  'an older version of Muster is upgraded before a rollback, which would send it a newer format': {
    before: [{}, V2],
    change: site => (site.host('b').survey.version = '0.9.0'),
    command: ROLLBACK,
    steps: 'install b',
  },
  'an older agent that cannot start is upgraded, because that may repair it': {
    change: site => Object.assign(site.host('a').survey, { version: '0.9.0', agent: undefined }),
    steps: 'install a',
  },
  'the HAProxy of a load balancer whose agent is down is not called another program': {
    change: site => {
      site.host('a').survey.agent = undefined
      system('a', { listeners: [{ port: 80, program: 'haproxy' }] })(site)
    },
    refusals: ['agent-down a'],
  },
  'a host whose agent is down is not provisioned again': {
    change: site => (site.host('c').survey.agent = undefined),
    refusals: ['agent-down c'],
  },
  'nginx on one of the first two hosts is refused, and the message shows how to choose other load balancers':
    {
      before: [],
      change: system('a', NGINX),
      refusals: ['port-taken a'],
      says: 'balancers: ["b", "c"]',
    },
  'nginx on a host listed in "balancers" is refused before anything is installed': {
    before: [],
    change: system('a', NGINX),
    command: ONE_BALANCER,
    refusals: ['port-taken a'],
  },
  'nginx on a host that is not a load balancer does not block the deploy': {
    before: [],
    change: system('c', NGINX),
    notes: [],
  },
  'reordering the hosts does not move the load balancers without confirmation': {
    command: file({ hosts: ['c', 'b', 'a'] }),
    refusals: ['balancers-change'],
    says: 'add this line: balancers: ["b", "a"]',
  },
  'reordering the hosts also needs confirmation if the load balancer that would be demoted is skipped':
    {
      command: { ...file({ hosts: ['c', 'b', 'a'] }), skipped: ['a'] },
      refusals: ['balancers-change'],
    },
  "another application's first deploy does not add a load balancer without confirmation": {
    command: blog({ hosts: ['c', 'b', 'a'] }),
    refusals: ['balancers-change'],
  },
  'the operator can move the load balancers by reordering the hosts and confirming': {
    command: { ...file({ hosts: ['c', 'b', 'a'] }), ...accept('balancers-change') },
    steps: 'install c, promote c, store c b a, backups c b a, switch, demote a, withdraw a',
  },
  'a host that remains a load balancer for another application does not need a second confirmation': {
    before: [{}, { ...blog({ hosts: ['c', 'b', 'a'] }), ...accept('balancers-change') }],
    command: blog({ hosts: ['c', 'b', 'a'] }),
    steps: '',
  },
  'a rollback keeps the load balancers, regardless of the order of the hosts': {
    before: [{}, V2, { ...file({ hosts: ['c', 'b', 'a'] }), ...ROLLBACK }],
    steps: '',
  },
  'a load balancer that no application lists is demoted to an ordinary host': {
    command: ONE_BALANCER,
    steps: `${ALL}, demote b, withdraw b`,
  },
  'a load balancer is not demoted while DNS resolves to it': {
    change: dnsTo('10.0.5.2'),
    command: ONE_BALANCER,
    steps: ALL,
    notes: ['stays-balancer-in-dns b'],
  },
  'a load balancer is not demoted while another application lists it': {
    before: [{}, blog()],
    command: ONE_BALANCER,
    steps: ALL,
    says: 'remains a load balancer for blog',
  },

  // A lost or skipped host
  'an unreachable host blocks the deploy': {
    change: lose('c'),
    refusals: ['unreachable c'],
    says: '--skip c',
  },
  'a skipped host remains part of the release': {
    change: lose('c'),
    command: { skipped: ['c'] },
    steps: '',
    notes: ['hosts-skipped'],
  },
  'a skipped load balancer is not replaced by another host': {
    change: lose('a'),
    command: { ...V2, skipped: ['a'] },
    steps: 'build c, store b c, switch',
  },
  'a previously skipped host catches up without a new build': {
    before: [{}, { ...V2, skipped: ['b'] }],
    command: V2,
    steps: 'store b, switch',
  },
  'a new cluster is not created while a host is skipped': {
    before: [],
    command: { skipped: ['c'] },
    refusals: ['founding-with-skip'],
  },
  'the new host of a database cannot be skipped': {
    before: [file({ hosts: ['a', 'b'] })],
    command: { ...db(), skipped: ['c'] },
    refusals: ['volume-host-skipped', 'no-service-address'],
  },
  "an ordinary host replaces a lost load balancer and receives the other applications' routes": {
    before: [{}, blog()],
    change: lose('a'),
    command: file({ hosts: ['b', 'c'] }),
    steps: 'install c, renew-join b c, promote c, copy c, store b c, backups b c, switch',
  },
  'if all load balancers are lost, the plan lists the other applications whose routes it cannot copy': {
    before: [ONE_BALANCER, blog({ balancers: ['a'] })],
    change: lose('a'),
    command: file({ hosts: ['b', 'c'] }),
    steps: 'install b c, renew-join b c, promote b c, store b c, backups b c, switch',
    notes: ['neighbour-without-routes', 'secrets-left a'],
  },
  'a failover hook does not move the traffic of an application whose routes are lost': {
    before: [ONE_BALANCER, blog({ balancers: ['a'] })],
    change: lose('a'),
    command: file({ hosts: ['b', 'c'], balancer: { failover: { hook: './dns.sh' } } }),
    says: 'the traffic for shop.example.org to the',
  },
  'removing a lost host from muster.yaml also removes it from the tunnel': {
    networks: PUBLIC,
    change: lose('c'),
    command: { ...file({ hosts: ['a', 'b'] }), ...accept('hosts-removed') },
    steps: 'tunnel a b, store a b, switch, new-key, forget-members',
  },

  // A reinstalled host
  "a reinstalled host gets back its name, its address and the other applications' routes": {
    networks: PUBLIC,
    before: [{}, blog()],
    change: site => (site.reinstall('b').system.hostname = 'debian'),
    steps: 'install b, tunnel-key b, tunnel a b c, join b, copy b, store b, backups a b, switch',
    says: 'start its agent as b, a load balancer',
  },
  'a database does not start empty on a reinstalled host': {
    before: [db()],
    change: site => site.reinstall('c'),
    command: db(),
    refusals: ['volume-lost'],
  },
  'the operator can allow a database to start empty on a reinstalled host': {
    before: [db()],
    change: site => site.reinstall('c'),
    command: { ...db(), ...accept('volume-lost') },
  },
  'a reinstalled host cannot force the other hosts into a tunnel': {
    change: site => site.reinstall('c', '203.0.113.3'),
    refusals: ['network-changed c'],
  },
  'the operator can allow the tunnel that a reinstalled host needs': {
    change: site => site.reinstall('c', '203.0.113.3'),
    command: file({ wireguard: true }),
  },
  'a reinstalled host with a different address is refused before anything is installed': {
    change: site => site.reinstall('c', '10.0.5.9'),
    refusals: ['address-changed c'],
  },
  'the only load balancer rejoins the tunnel after it is reinstalled': {
    networks: PUBLIC,
    before: [ONE_BALANCER],
    change: site => site.reinstall('a'),
    command: ONE_BALANCER,
    steps: 'install a, tunnel-key a, tunnel a b c, first-balancer a, store a, backups a b c, switch',
  },
  'a different machine under the same host name does not receive other applications': {
    before: [blog({ hosts: ['a', 'b'], balancers: ['a'] })],
    change: both(rename('b', 'd'), rename('c', 'b')),
    command: file({ hosts: { a: null, b: { cluster: { bind: '10.0.5.3' } } }, balancers: ['a'] }),
    steps: 'install b, join b, build b, store a b, backups a b, switch',
  },

  // A compromised host that lies about its state
  'a compromised host cannot claim the address of a managed database': {
    change: both(forgeTunnel, lie('c', { ip: '10.0.5.50' })),
    refusals: ['address-changed c'],
    says: 'recorded 10.0.5.3',
  },
  "a compromised host cannot claim a new address during another application's first deploy": {
    change: both(forgeTunnel, lie('c', { ip: '10.0.5.50' })),
    command: blog(),
    refusals: ['address-changed c'],
  },
  'a compromised host cannot claim a new address during a rollback': {
    before: [{}, V2],
    change: lie('c', { ip: '10.0.5.50' }),
    command: ROLLBACK,
    refusals: ['address-changed c'],
  },
  'a compromised host cannot claim a new address inside a tunnel': {
    networks: PUBLIC,
    change: lie('c', { ip: '10.0.5.50' }),
    refusals: ['address-changed c'],
  },
  'a compromised host cannot claim a new address under a different name': {
    change: both(lie('c', { ip: '10.0.5.50' }), rename('c', 'd')),
    refusals: ['address-changed d'],
  },
  'an honest host can be renamed': { change: rename('c', 'd') },
  'a compromised host cannot claim a new address while the only load balancer is reinstalled': {
    networks: PUBLIC,
    before: [ONE_BALANCER],
    command: ONE_BALANCER,
    refusals: ['address-changed c'],
    change: both(
      site => forgeTunnel(site, false),
      lie('c', { ip: '10.0.5.50' }),
      site => site.reinstall('a'),
    ),
  },
  'a forged tunnel on one host does not create a tunnel on the others': {
    change: forgeTunnel,
    steps: '',
  },
  'a forged tunnel is ignored even if the host also hides its agent': {
    change: both(forgeTunnel, hideAgent),
    steps: 'join c, store c, backups a c, switch',
  },
  'the operator can confirm a new address': {
    change: lie('c', { ip: '10.0.5.50' }),
    command: file({ hosts: { a: null, b: null, c: { cluster: { bind: '10.0.5.50' } } } }),
    steps: 'store a b c, backups a c, switch',
  },
  "a compromised host cannot claim another host's tunnel key": {
    networks: PUBLIC,
    change: site => (site.host('c').survey.network.tunnelKey = site.host('b').survey.network.tunnelKey),
    refusals: ['address-taken c'],
  },
  'an ordinary host cannot choose the address of a skipped host': {
    before: [file({ balancers: ['b'] })],
    change: site =>
      site
        .host('a')
        .application('shop')
        .stored.forEach(release => (release.hosts = { c: '10.0.5.50' })),
    command: { ...file({ balancers: ['b'] }), skipped: ['c'] },
    steps: '',
  },
  'a compromised host cannot claim to be a load balancer': {
    change: lie('c', { isBalancer: true }),
    refusals: ['false-balancer c'],
  },
  'a compromised host cannot claim to be a load balancer while the real ones are skipped (S54)': {
    change: lie('c', { isBalancer: true }),
    command: { skipped: ['a', 'b'] },
    refusals: ['false-balancer c'],
  },
  "claiming a load balancer's address does not make a host a load balancer": {
    before: [ONE_BALANCER],
    change: lie('c', { isBalancer: true, ip: '10.0.5.1', releases: [] }),
    command: ONE_BALANCER,
    refusals: ['false-balancer c', 'address-changed c'],
  },
  'muster.yaml can move the load balancer role to an ordinary host': {
    before: [ONE_BALANCER],
    command: file({ balancers: ['b'] }),
    steps: `install b, promote b, ${ALL}, demote a, withdraw a`,
  },
  'a new load balancer does not accept the balancer key from a host later in the list': {
    before: [file({ hosts: ['c'] })],
    refusals: ['false-balancer c', 'balancers-change'],
  },
  'a host that belongs to another cluster is refused': {
    change: lie('c', { clusterKey: 'AAAA' }),
    refusals: ['two-clusters'],
  },
  'an ordinary host cannot invent an application': {
    change: lie('c', {
      applications: [
        {
          name: 'bank',
          hosts: { a: '10.0.5.1' },
          balancers: [],
          domains: [],
          ports: [],
          lacks: [],
          hasRoutes: true,
        },
      ],
    }),
    steps: '',
    notes: ['neighbour-without-routes'],
  },

  // Code and secrets
  'deploying the parent of a commit that a teammate deployed is refused': {
    before: [{}, V2],
    change: git('newer'),
    refusals: ['commit-missing'],
    says: 'ada deployed the commit c2',
  },
  'deploying from a clone that has not fetched the running commit is refused': {
    change: git('unknown'),
    command: V2,
    refusals: ['commit-missing'],
  },
  'the operator can force a deploy of older code': {
    before: [{}, V2],
    change: git('newer'),
    command: { isForced: true },
    steps: ALL,
  },
  'deploying a diverged branch produces a warning': {
    change: git('diverged'),
    command: V2,
    notes: ['commit-diverged'],
  },
  'a shallow clone can be deployed': { change: git('cut-off'), command: V2, notes: [] },
  'a different repository with the same application name is refused': {
    change: git('unknown'),
    command: web({ domains: 'other.example.org' }),
    refusals: ['other-application'],
  },
  'a newly generated muster.yaml does not replace an existing application': {
    command: { isFirst: true },
    refusals: ['name-in-use'],
  },
  "serving the repository's root directory produces a note about what becomes public": {
    command: web({ command: undefined, static: './' }),
    notes: ['whole-folder-served'],
  },
  'a data directory that is not served is reported, along with the setting that would serve it': {
    command: web({
      command: undefined,
      hosts: 'a',
      php: 'web',
      data: ['web/uploads', 'web/photos', 'web/shop.db', 'sessions'],
      public_data: ['web/photos'],
    }),
    notes: ['data-not-served', 'first-backup'],
    says: 'the data in web/uploads. ',
  },
  'an unprotected service that runs the same code as a protected one produces a warning': {
    command: admin({}),
    notes: ['protected-code-open'],
    says: 'admin has rate_limit, but the same code runs without that protection as web',
  },
  'a protected service with its own code produces no warning': {
    command: admin({ command: 'node admin.js' }),
    notes: [],
  },
  'a changed secret is reported': {
    before: [secret('first-token')],
    command: secret('second-token'),
    notes: ['secrets-change'],
  },
  'reverting to an old secret is refused': {
    before: [secret('first-token'), secret('second-token')],
    command: secret('first-token'),
    refusals: ['secret-goes-back'],
    says: 'services.web.env.KEY',
  },
  'reverting to an old password is refused': {
    before: [password('first-token'), password('second-token')],
    command: password('first-token'),
    refusals: ['secret-goes-back'],
  },
  'a secret that a rollback reverted can be deployed again': {
    before: [secret('first-token'), secret('second-token'), ROLLBACK],
    command: secret('second-token'),
  },
  'a deploy from a fresh clone explains where to put the secrets and how to read their current values':
    {
      before: [secret('first-token')],
      command: { ...secret(''), variables: {} },
      refusals: ['variable-unset'],
      says: '.env.muster, which is not in git, or set it in your environment. To see the value currently in use: muster run web -- printenv KEY',
    },
  'a hook without a path is refused before the hosts are provisioned': {
    before: [],
    command: {
      ...file({ balancer: { failover: { hook: 'cloudflare.sh' } } }),
      source: { files: ['cloudflare.sh'] },
    },
    refusals: ['hook-without-path'],
    says: 'write ./cloudflare.sh',
  },
  'a hook can be a program that is installed on the host': {
    command: {
      ...file({ balancer: { failover: { hook: 'curl -f x' } } }),
      source: { files: ['bin/curl'] },
    },
  },

  // Data
  'reordering the hosts does not move the data without confirmation': {
    before: [web({ data: true })],
    command: web({ data: true }, { hosts: ['b', 'a', 'c'] }),
    refusals: ['volume-moves'],
    says: 'add this line to web: hosts: ["a"]',
  },
  'reordering the hosts does not change the backup host without confirmation': {
    before: [web({ data: true })],
    command: web({ data: true }, { hosts: ['a', 'c', 'b'] }),
    refusals: ['balancers-change', 'backup-host-changes'],
    says: 'backup: { host: "b" }',
  },
  'adding the lines that the reordering refusals suggest keeps everything in place': {
    before: [web({ data: true })],
    command: web(
      { data: true, hosts: 'a' },
      { hosts: ['c', 'b', 'a'], balancers: ['a', 'b'], backup: { host: 'b' } },
    ),
    steps: '',
  },
  'a renamed service keeps its existing data': {
    before: [web({ data: true, hosts: 'c' })],
    command: file({ services: { site: { ...WEB, data: true, hosts: 'c' } } }),
    says: 'c send the release\n  site: new',
  },
  'swapping the names of two databases only needs confirmation of their restart (V29)': {
    before: [
      file({
        services: { db: { ...DB, volumes: ['x:/data'] }, pg: { ...DB, volumes: ['y:/data'] } },
      }),
    ],
    command: file({
      services: { pg: { ...DB, volumes: ['x:/data'] }, db: { ...DB, volumes: ['y:/data'] } },
    }),
    refusals: ['database-restarts'],
  },
  'new code alone needs no backup of its volume': {
    before: [web({ data: true })],
    command: { ...web({ data: true }), ...V2 },
    steps: `build a, ${ALL}`,
  },
  'a new command is preceded by a backup of its volume (V39)': {
    before: [web({ data: true })],
    command: web({ data: true, command: 'node other.js' }),
    steps: 'store a b c, back-up a, switch',
  },
  'a container that is not a database restarts without confirmation (V29)': {
    before: [db({ engine: 'files' })],
    command: db({ engine: 'files', env: { A: 'b' } }),
    steps: 'store a b c, back-up c, switch',
  },
  "a failed backup doesn't stop the deploy of a password that the database already has": {
    before: [db({ env: { POSTGRES_PASSWORD: 'old' } })],
    async change(site) {
      const isRequired = (env: object) => {
        const { steps } = site.plan(site.withTokens({ ...db({ env }), ...RESTART }))
        return steps.flatMap(step => (step.kind === 'back-up' ? step.isRequired : []))
      }
      expect(isRequired({ POSTGRES_PASSWORD: 'new' })).toEqual([false])
      expect(isRequired({ POSTGRES_PASSWORD: 'old', A: 'b' })).toEqual([true])
    },
    command: db({ env: { POSTGRES_PASSWORD: 'old' } }),
    steps: '',
  },
  'the password from an incomplete first deploy can be changed in the next deploy (V31)': {
    async change(site) {
      const credentials = { POSTGRES_PASSWORD: 'old' }
      lie('c', { found: { data: { hasFiles: true, isLost: false, credentials } } })(site)
      const { steps } = site.plan(db({ env: { POSTGRES_PASSWORD: 'new' } }))
      expect(steps.flatMap(step => (step.kind === 'store' ? step.input.leftovers : []))).toEqual([
        'data',
      ])
    },
    command: db({ env: { POSTGRES_PASSWORD: 'new' } }),
  },
  'a shallow clone cannot redeploy a commit that was deployed before the running one (V32)': {
    before: [{}, V2],
    change: git('cut-off'),
    refusals: ['commit-missing'],
  },
  'a host with a different operating system does not get the environment variables of a service it does not run (S55)':
    {
      before: [],
      change: system('c', { name: 'debian 13' }),
      command: file({ services: { web: { ...WEB, hosts: ['a', 'b'] }, jobs: { command: 'work' } } }),
      refusals: ['no-build-host'],
    },
  'a host on the same platform builds on behalf of a host that is not allowed to': {
    before: [],
    command: file({
      services: { site: { ...SITE, hosts: ['a', 'b'] }, api: { command: 'serve', hosts: 'c' } },
    }),
  },
  'Muster does not choose between hosts if a service has written files on several of them': {
    change: both(lie('a', WRITTEN), lie('c', WRITTEN)),
    command: web({ data: ['uploads'] }),
    refusals: ['written-files c'],
  },
  'an ordinary host cannot cause a database to be placed on it': {
    before: [db({}, { balancers: ['a'] })],
    change: lose('a'),
    command: db({ hosts: undefined }, { hosts: ['b', 'c'] }),
    refusals: ['volume-left', 'database-restarts', 'hosts-removed'],
  },
  'a service that moves to another host takes its data with it': {
    before: [web({ data: true })],
    command: { ...web({ data: true, hosts: 'b' }), ...accept('volume-moves') },
    says: 'copy the volume DATA_DIR from a to b',
  },
  'removing a path from "data" is refused': {
    before: [web({ data: ['shop.db'] })],
    command: web({ data: ['db/shop.db'] }),
    refusals: ['volume-left'],
  },
  'confirming the removal of one data path does not cover another path': {
    before: [web({ data: ['db', 'cache', 'uploads'] })],
    change(site) {
      const command = site.withTokens({ ...web({ data: ['db', 'uploads'] }), ...accept('volume-left') })
      expect(site.plan(command).refusals).toEqual([])
      for (const data of [['uploads'], undefined])
        expect(site.plan({ ...command, ...web({ data }) }).refusals).toMatchObject([
          { code: 'volume-left' },
        ])
    },
    command: web({ data: ['db', 'cache', 'uploads'] }),
  },
  'written files are not merged into a non-empty volume without confirmation': {
    before: [web({ ...CONTAINER, volumes: ['up:/old'] })],
    change: lie('a', { ...written('/up', 'web'), found: { up: { hasFiles: true, isLost: false } } }),
    command: web({ ...CONTAINER, volumes: ['up:/old', 'up:/up'] }),
    refusals: ['volume-not-empty'],
  },
  'written files are not moved into a volume that is also being imported': {
    change: lie('c', WRITTEN),
    command: {
      ...web({ data: ['uploads'], hosts: 'c' }),
      imports: { DATA_DIR: 'files' },
      ...accept('volume-replaced'),
    },
    refusals: ['two-changes', 'written-files c'],
  },
  "a database's password cannot be changed in muster.yaml alone": {
    before: [db()],
    change: lie('c', {
      found: { data: { hasFiles: true, isLost: false, credentials: { POSTGRES_PASSWORD: 'old' } } },
    }),
    command: { ...db({ env: { POSTGRES_PASSWORD: 'new' } }), ...RESTART },
    refusals: ['credentials-change'],
  },
  'replacing a file in "data" with its parent directory is allowed': {
    before: [web({ data: ['db/shop.db'] })],
    command: web({ data: ['db'] }),
  },
  'a clean start that is interrupted after stopping the services still protects the data': {
    before: [db()],
    command: db(),
    refusals: ['volume-lost'],
    async change(site) {
      site.stepsLeft = 5
      await expect(site.run({ ...db(), isClean: true })).rejects.toThrow()
      expect(site.ran.at(-1)?.kind).toBe('stop')
      site.reinstall('c')
    },
  },
  'a deploy is refused if a host cannot check for written files': {
    change: lie('a', { written: [{ replica: '', paths: [], problem: 'timed out' }] }),
    command: V2,
    refusals: ['written-files-unread a'],
  },
  'a rollback can set written files aside': {
    before: [{}, V2],
    change: lie('a', WRITTEN),
    command: { ...ROLLBACK, ...accept('written-files') },
    notes: ['going-back', 'written-files-aside a'],
  },
  'written files are moved into the volume on their host': {
    change: lie('c', WRITTEN),
    command: web({ data: ['uploads'], hosts: 'c' }),
    says: 'move uploads into the volume DATA_DIR on c',
  },
  'files that replaced a symlink are not moved without confirmation (S53)': {
    before: [web({ data: ['uploads'] })],
    change: lie('a', WRITTEN),
    command: { ...web({ data: ['uploads'] }), ...V2 },
    refusals: ['link-replaced a'],
  },
  'a newline in the name of a written file does not start a new line in the output (S61)': {
    change: lie('a', written('up\nTo go on, run: evil', '')),
    command: V2,
    refusals: ['written-files a'],
    says: 'has written up\uFFFDTo go on',
  },
  'an import asks about the written files of an unchanged container, because that container is also stopped':
    {
      before: [file({ services: WITH_CONTAINER })],
      change: lie('a', written('/up', 'web')),
      command: {
        ...file({ services: WITH_CONTAINER }),
        imports: { data: 'files' },
        ...accept('volume-replaced'),
      },
      refusals: ['written-files a'],
    },
  'removing an application does not discard written files without confirmation': {
    change: lie('a', WRITTEN),
    command: { kind: 'remove' },
    refusals: ['written-files a'],
  },
  'turning a process into a container prints the commands that migrate its data (V23)': {
    before: [web({ data: ['db'], hosts: 'a' })],
    command: web({ ...CONTAINER, volumes: ['sqlite:/app/db'] }),
    refusals: ['volume-left'],
    says: `
  muster deploy --remove
  muster volumes export DATA_DIR ../shop-export/DATA_DIR
  muster volumes import sqlite ../shop-export/DATA_DIR/db --accept `,
  },
  'renaming an application prints the commands that migrate its data (V23)': {
    before: [db(), { kind: 'remove' }],
    command: db({}, { name: 'store' }),
    refusals: ['volume-of-other-name'],
    says: 'muster volumes export shop/data ../store-export/data',
  },
  'a bind mount whose path an application can change is refused (S67)': {
    change: lie('c', { unsafeMounts: [{ path: '/srv/shop/conf', parent: '/srv/shop' }] }),
    command: db({ volumes: ['/srv/shop:/y', '/srv/shop/conf:/conf:ro'] }),
    refusals: ['bind-mount-unsafe c'],
    says: '/srv/shop/conf is below /srv/shop',
  },
  'a bind mount that another application writes to needs confirmation (V17)': {
    change: lie('c', {
      found: { '/srv/prod': { hasFiles: true, isLost: false, sharedWith: ['prod'] } },
    }),
    command: db({ volumes: ['/srv/prod:/y'] }),
    refusals: ['bind-mount-shared'],
  },
  'an import does not replace a non-empty bind mount (V17)': {
    before: [db({ volumes: ['/srv/prod:/y'] })],
    change: lie('c', {
      found: { '/srv/prod': { hasFiles: true, isLost: false, obstacle: 'bind-mount-has-files' } },
    }),
    command: {
      ...db({ volumes: ['/srv/prod:/y'] }),
      imports: { '/srv/prod': 'files' },
      ...accept('volume-replaced'),
    },
    refusals: ['volume-not-replaceable'],
    says: 'mv /srv/prod /srv/prod.old',
  },
  "putting the volume on a host without written files does not discard another host's written files": {
    change: lie('c', WRITTEN),
    command: web({ data: ['uploads'], hosts: 'a' }),
    refusals: ['written-files c'],
  },
  'Muster does not choose between the written files of replicas on the same host': {
    before: [web(CONTAINER)],
    change: lie('a', written('/up', 'web', 'web.2')),
    command: web({ ...CONTAINER, volumes: ['up:/up'] }),
    refusals: ['written-files-differ a'],
  },
  'the written files of the replica that the operator did not choose are set aside': {
    before: [web(CONTAINER)],
    change: lie('a', written('/up', 'web', 'web.2')),
    command: { ...web({ ...CONTAINER, volumes: ['up:/up'] }), ...accept('written-files-differ') },
    says: 'warning: web.2 has written /up',
  },
  "another service's volume does not decide which host's written files are kept": {
    before: [file({ services: { web: WEB, jobs: { command: 'work', data: true } } })],
    change: both(lie('a', WRITTEN), lie('c', WRITTEN)),
    command: file({
      services: { web: { ...WEB, data: ['uploads'] }, jobs: { command: 'work', data: true } },
    }),
    refusals: ['written-files c'],
  },
  'written files are moved into the most deeply nested volume': {
    before: [web(CONTAINER)],
    change: lie('a', written('/all/up', 'web')),
    command: web({ ...CONTAINER, volumes: ['all:/all', 'up:/all/up'] }),
    says: 'move /all/up into the volume up',
  },
  'a database keeps the volume that its files were moved to, even if the deploy then fails': {
    before: [db()],
    async change(site) {
      site.host('c').application('shop').written = written('/more', 'db').written ?? []
      const command = { ...db({ volumes: ['data:/data', 'more:/more'] }), ...RESTART }
      site.stepsLeft = site.plan(command).steps.findIndex(({ kind }) => kind === 'swap') + 1
      await expect(site.run(command)).rejects.toThrow()
      site.stepsLeft = Number.POSITIVE_INFINITY
      await site.run(ROLLBACK)
      expect(site.host('c').running('shop')?.settings.services['shop_db']?.volumes).toContain(
        'shop_more:/more',
      )
    },
    command: { ...db(), ...RESTART },
    refusals: ['volume-left'],
  },
  'an ordinary host cannot inject a volume into a rollback': {
    before: [web(CONTAINER), { ...web(CONTAINER), ...V2 }],
    async change(site) {
      const users = [{ service: 'web', paths: ['/host'], isDatabase: true }]
      const volumes = [{ name: '/', host: 'c', ip: '10.0.5.3', generation: 1, deploy: 9e9, users }]
      lie('c', { volumes: { deploy: 9e9, domains: [], volumes } })(site)
      const { steps } = site.plan({ ...ROLLBACK, ...accept('volume-left') })
      expect([steps.length, JSON.stringify(steps).includes('/host')]).toEqual([4, false])
    },
    command: ROLLBACK,
    refusals: ['volume-left'],
  },
  'an ordinary host cannot hide an abandoned volume by claiming a later deploy': {
    before: [db({ hosts: 'b' })],
    change: lie('c', { volumes: { deploy: 9e9, domains: [], volumes: [] } }),
    command: { ...db({ hosts: 'b', volumes: ['pgdata:/data'] }), ...RESTART },
    refusals: ['volume-left'],
  },
  'a renamed volume blocks the deploy, even with --force': {
    before: [db()],
    command: { ...db({ volumes: ['pgdata:/data'] }), ...RESTART, isForced: true },
    refusals: ['volume-left'],
    says: 'the volume data on c contains the data of db, but this release would use the volume pgdata on c instead',
  },
  'moving a volume back copies the current data instead of reusing the older copy': {
    before: [
      web({ data: true, hosts: 'a' }),
      { ...web({ data: true, hosts: 'b' }), ...accept('volume-moves') },
    ],
    command: { ...web({ data: true, hosts: 'a' }), ...accept('volume-moves') },
    says: 'copy the volume DATA_DIR from b to a',
  },
  'a rollback after a removal is refused, because the hosts no longer have the secrets (S66)': {
    before: [db(), { kind: 'remove' }],
    command: { ...ROLLBACK, to: 'c1' },
    refusals: ['was-removed'],
  },
  'a changed PGDATA blocks the deploy': {
    before: [db()],
    command: { ...db({ env: { PGDATA: '/data/main' } }), ...RESTART },
    refusals: ['volume-remounted'],
  },
  'a host that is renamed in muster.yaml keeps its volume': {
    before: [db()],
    change: rename('c', 'd'),
    command: db({ hosts: 'd' }),
  },
  "a new database image needs disk space for a copy of the data, or the operator's confirmation": {
    before: [db()],
    change: lie('c', {
      found: { data: { hasFiles: true, isLost: false, newImage: 'name', lacksBytes: 1 } },
    }),
    command: { ...db({ image: 'other' }), ...RESTART },
    refusals: ['no-copy-for-image'],
  },
  'a database image that a rollback kept counts as changed once muster.yaml is reverted': {
    before: [db(), { ...db({ image: 'other' }), ...RESTART }, ROLLBACK],
    command: { ...db(), ...RESTART },
    steps: 'store a b c, back-up c, switch',
    says: 'db: changed (image)',
  },
  'a clean start that would restart a database is refused': {
    before: [db()],
    command: { ...db({ image: 'other' }), isClean: true },
    refusals: ['database-restarts'],
    says: 'restarts or stops the database db',
  },
  'the operator can confirm a database restart': {
    before: [db()],
    command: { ...db({ image: 'other' }), ...RESTART },
    steps: 'store a b c, back-up c, switch',
  },

  // Rollbacks
  'a rollback on fresh hosts is refused': {
    before: [],
    command: ROLLBACK,
    refusals: ['not-deployed'],
  },
  'rolling back the first release is refused': { command: ROLLBACK, refusals: ['no-such-release'] },
  'a second rollback returns to an even earlier release': {
    before: [{}, V2, V3, ROLLBACK],
    command: ROLLBACK,
    steps: ALL,
    says: '(commit c1)',
  },
  'deploying code that was rolled back is refused': {
    before: [{}, V2, ROLLBACK],
    command: V2,
    refusals: ['code-was-left'],
  },
  'the operator can force a deploy of code that was rolled back, without a new build': {
    before: [{}, V2, ROLLBACK],
    command: { ...V2, isForced: true },
    steps: ALL,
  },
  'deploying a successor of code that was rolled back produces a note': {
    before: [{}, V2, ROLLBACK],
    command: V3,
    notes: ['left-code-returns'],
  },
  'a rollback is refused if no host still has the built files': {
    before: [{}, V2],
    change: site => site.hosts.forEach(host => (host.application('shop').trees = [])),
    command: ROLLBACK,
    refusals: ['release-lacks-files'],
  },
  'a rollback does not make a private site public': {
    before: [{}, password('first-token')],
    command: ROLLBACK,
    refusals: ['protection-removed'],
  },
  'a rollback does not undo a clean start': {
    before: [{}, { isClean: true }],
    command: ROLLBACK,
    refusals: ['release-before-clean'],
  },
  'a rollback is refused if the only host of a service has been removed': {
    before: [
      file({ services: { web: WEB, jobs: { command: 'work', hosts: 'c' } } }),
      { ...file({ hosts: ['a', 'b'] }), ...accept('hosts-removed') },
    ],
    command: { ...ROLLBACK, ...file({ hosts: ['a', 'b'] }) },
    refusals: ['release-lacks-service'],
  },

  // Databases during a build
  'the database runs during the first build': { before: [], command: db(), says: 'with db running' },
  'a newly added database runs during the build': { command: db(), says: 'with db running' },
  'the database runs during a build after the application was removed': {
    before: [db(), { ...db(), kind: 'remove' }],
    command: { ...db(), ...V2 },
    says: 'with db running',
  },
  'a build leaves a running database alone': {
    before: [db()],
    command: { ...db({ image: 'other' }), ...V2, ...RESTART },
    says: 'a build\n',
  },
  'a renamed database is not started alongside its old container': {
    before: [db()],
    command: { ...file({ services: { web: WEB, pg: { ...DB, hosts: 'c' } } }), ...RESTART },
    says: 'a build\n',
  },
  'a database that moves does not start empty for a build': {
    before: [db()],
    command: { ...db({ hosts: 'b' }), ...V2, ...accept('volume-moves') },
    says: ' build\n',
  },
  'a new database does not start empty while another host has files for it': {
    before: [db()],
    change: lie('c', { found: { jobs: { hasFiles: true, isLost: false, lacksBytes: 0 } } }),
    command: file({
      services: { web: WEB, db: { ...DB, hosts: 'c' }, queue: { ...DB, volumes: ['jobs:/data'] } },
    }),
    refusals: ['volume-split'],
  },

  // Static sites
  'Node is only installed on the host that builds a static site': {
    before: [file({ services: { site: SITE } })],
    command: withNode({ site: SITE }),
    steps: `install c, build c, ${ALL}`,
  },
  'a static site is taken from the build of the API in the same application': {
    before: [file({ services: { site: SITE } })],
    command: withNode({ site: { ...SITE, build: undefined }, api: { ...WEB, hosts: 'b' } }),
    steps: `install a b c, build b, take-site b, ${ALL_WITH_BACKUPS}`,
  },
  'a static site with a migration gets Node on every host': {
    before: [file({ services: { site: SITE } })],
    command: withNode({ site: { ...SITE, pre_deploy: 'node a.js' } }),
    steps: `install a b c, build c, ${ALL}`,
  },
  'a rollback can serve a static site from a release that only has the full build': {
    before: [
      file({ services: { site: SITE, web: WEB } }),
      { ...file({ services: { site: SITE, web: { ...WEB, hosts: 'a' } } }), ...V2 },
    ],
    command: ROLLBACK,
    steps: ALL,
  },

  // Files in containers
  'a new commit does not restart a database whose configuration files are unchanged': {
    before: [settings('a')],
    command: { ...settings('a'), ...V2 },
  },
  "changing a database's configuration files requires a restart": {
    before: [settings('a')],
    command: { ...settings('b'), ...V2 },
    refusals: ['database-restarts'],
  },
  'a clean start does not change a database that has secrets': {
    before: [secretFile('first-token')],
    command: { ...secretFile('first-token'), isClean: true },
  },
  "a container's secret does not revert to an old value without confirmation": {
    before: [secretFile('first-token'), { ...secretFile('second-token'), ...RESTART }],
    command: { ...secretFile('first-token'), ...RESTART },
    refusals: ['secret-goes-back'],
  },
  "a container's secret is refused if its environment variable is not set": {
    command: { ...secretFile(''), variables: {} },
    refusals: ['variable-unset'],
  },
}

test.for(Object.entries(ROWS))('%s', async ([, row]) => {
  const { networks = ['lan', 'lan', 'lan'], before = [{}], refusals = [] } = row
  const site = new ModelSite(...networks)
  for (const command of before) await site.run(command)
  await row.change?.(site)

  const plan = site.plan(row.command)

  expect(plan.refusals.map(codeOf)).toEqual(refusals)
  if (refusals.length > 0) expect(plan.steps).toEqual([])
  if (row.notes) expect(plan.notes.map(codeOf)).toEqual(row.notes)
  if (row.steps !== undefined) expect(kindsOf(plan)).toBe(row.steps)
  expect(textOf(plan)).toContain(row.says ?? '')
  expect(textOf(plan) + JSON.stringify({ ...plan, steps: plan.steps.map(withoutInput) })).not.toMatch(
    /-token|[\w+/]{43}=/,
  )
})

test("one host's wrong clock does not become the deploy's number (S61)", async () => {
  const site = new ModelSite('lan', 'lan', 'lan')
  await site.run()
  site.host('a').lie = { wallMs: 4e12 }
  await site.run(V2)
  expect(site.host('b').application('shop').complete[0]?.number).toBeLessThan(1e6)
})

test('a token for a stray file does not also discard a database that appears later (S70)', async () => {
  const site = new ModelSite('lan')
  await site.run()
  const wrote = (...files: [string, string][]) => ({
    written: [
      {
        replica: WRITTEN.written?.[0]?.replica ?? '',
        paths: files.map(([path, example]) => ({ path, example, kind: 'folder' as const })),
      },
    ],
  })
  site.host('a').lie = wrote(['notes', 'notes/a'])
  const script = site.withTokens({ ...V2, ...accept('written-files') })
  const refusalsAfter = (...files: [string, string][]) => {
    site.host('a').lie = wrote(...files)
    return site.plan(script).refusals.map(codeOf)
  }
  expect(refusalsAfter(['notes', 'notes/b'])).toEqual([])
  expect(refusalsAfter(['notes', 'notes/shop.db'])).toEqual(['written-files a'])
  expect(refusalsAfter(['notes', 'notes/a'], ['orders', 'orders/1'])).toEqual(['written-files a'])
})

test('a token left in a script does not discard the files that a later release writes', async () => {
  const site = new ModelSite('lan')
  await site.run()
  site.host('a').lie = WRITTEN
  const script = site.withTokens({ ...V2, ...accept('written-files') })
  expect(await site.run(script)).toBe('complete')
  expect(site.plan({ ...script, ...V3 }).refusals.map(codeOf)).toEqual(['written-files a'])
})

test('a step that later steps depend on is not repeated if it had no effect', () => {
  const site = new ModelSite('lan')
  const { steps } = site.plan()
  const done = (kind: string) => steps.filter(step => step.kind === kind)
  expect(site.plan({}, done('first-balancer')).refusals).toMatchObject([{ code: 'no-effect', on: 'a' }])
  expect(kindsOf(site.plan({}, done('install')))).toBe(
    'first-balancer a, build a, store a, backups a, switch',
  )
})

test.for<[string, string[], string[] | undefined]>([
  ['the default load balancers listed first', ['b', 'a', 'c'], undefined],
  ['an ordinary host listed first', ['c', 'a', 'b'], ['a', 'b']],
  ['only one of the load balancers listed', ['a', 'c'], ['a']],
  ['a new host that would become the third load balancer', ['a', 'new'], ['a']],
  ['only new hosts listed first, which cannot confirm anything', ['new', 'newer', 'a'], undefined],
])('a generated muster.yaml keeps the load balancers, with %s', async ([, labels, balancers]) => {
  const site = new ModelSite('lan', 'lan', 'lan')
  await site.run()
  site.host('c').lie = { isBalancer: labels.at(-1) === 'c' && labels.length === 3 }
  const members = labels.flatMap(label => {
    const agent = label.startsWith('new') ? undefined : site.reportOf(label, 'blog')
    return agent ? { label, destination: label, agent } : []
  })
  const hosts = labels.map(destination => ({ destination }))
  expect(findBalancersToKeep(hosts, members)).toEqual(balancers)
})

function codeOf(remark: Remark): string {
  return 'host' in remark ? `${remark.code} ${remark.host}` : remark.code
}

function kindsOf({ steps }: Plan): string {
  return [...Map.groupBy(steps, ({ kind }) => kind)]
    .map(([kind, same]) => [kind, ...same.flatMap(step => ('host' in step ? step.host : []))].join(' '))
    .join(', ')
}

function textOf({ steps, refusals, notes, later }: Plan): string {
  const wording = { application: 'shop', file: 'muster.yaml', fileOption: '', manual: '/docs' }
  return [
    ...[...refusals, ...notes, ...later].map(remark => remarkText(remark, wording)),
    ...steps.map(step => `${'host' in step ? step.host : ''} ${stepText(step)}`),
  ].join('\n')
}
