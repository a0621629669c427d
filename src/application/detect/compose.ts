/** Turns a Compose file into services. Each of its keys is honoured, or named. */
import { posix } from 'node:path'
import { parse } from 'yaml'
import { joinNames, messageOf, parseEnvFile, UsageError } from '../../base/tools/index.ts'
import { substitute } from '../../config/index.ts'
import { textsIn } from '../file/file.ts'
import type { Project } from './project.ts'
import type { Draft, Service } from './draft.ts'
import { OWN_SECRET } from './needs.ts'

export const COMPOSE_FILES = ['compose', 'docker-compose'].flatMap(name => [
  `${name}.yaml`,
  `${name}.yml`,
])

/** One service, while its keys are read. */
interface Reading {
  readonly name: string
  readonly project: Project
  readonly draft: Draft
  readonly isBuilt: boolean
  /** Replaces the variables, by Compose's `.env`. */
  readonly expand: <T>(value: T) => T
  /** The ports that Compose publishes. */
  readonly published: { inside: number; outside: number; protocol: string; isLocal: boolean }[]
}

type Rule = (value: unknown, reading: Reading) => Service | undefined

/** Images that take no requests from browsers, with their ports. */
const BACKENDS: Readonly<Record<string, number>> = {
  postgres: 5432,
  postgis: 5432,
  pgvector: 5432,
  mysql: 3306,
  mariadb: 3306,
  mongo: 27017,
  redis: 6379,
  valkey: 6379,
  memcached: 11211,
  rabbitmq: 5672,
  elasticsearch: 9200,
}
/** Tools for developers. They must not be chosen as the site. */
const TOOLS = /adminer|pgadmin|phpmyadmin|mailhog|mailpit|mailcatcher|mongo-express/
const NOT_HTTP = [22, 25, 53, 443, 465, 587, 993, 2222, 8443]

const same =
  (key: string): Rule =>
  (value, { expand }) => ({ [key]: expand(value) })
/** For a key whose purpose Muster meets by itself. */
const needless: Rule = () => undefined

const RULES: Readonly<Record<string, Rule>> = {
  ...Object.fromEntries(['image', 'user', 'mem_limit'].map(key => [key, same(key)])),
  ...Object.fromEntries(
    ['container_name', 'networks', 'tty', 'stdin_open', 'logging', 'develop'].map(key => [
      key,
      needless,
    ]),
  ),
  command: (value, reading) => ({ command: withoutVariables(value, 'command', reading) }),
  entrypoint: (value, reading) => ({ entrypoint: withoutVariables(value, 'entrypoint', reading) }),
  working_dir: same('cwd'),
  cpus: (value, { expand }) => ({ cpus: Number(expand(value)) }),
  pids_limit: value => (Number(value) > 0 ? { pids_limit: Number(value) } : undefined),
  pull_policy: value => (value === 'always' ? { pull_policy: value } : undefined),
  stop_grace_period: value => ({ stop: { timeout: value } }),
  stop_signal: value => ({ stop: { signal: value } }),
  restart: value =>
    String(value).startsWith('on-failure') ? { restart: { when: 'on-failure' } } : undefined,
  depends_on(_, { draft }) {
    draft.notes.add(
      'depends_on is left out: pulled images start before built ones, and a service that fails is started again.',
    )
    return undefined
  },
  expose: (value, { expand }) => ({ port: Number.parseInt(String(expand([value].flat()[0])), 10) }),
  build(value, reading) {
    const {
      context = '.',
      dockerfile = 'Dockerfile',
      target,
      args,
      ...others
    } = typeof value === 'string' ? { context: value } : mapOf(value)
    for (const key of Object.keys(others)) leaveOut(`build.${key}`, reading)
    const folder = posix.normalize(String(context)).replace(/(.)\/$/, '$1')
    const build = {
      dockerfile: posix.join(folder, String(dockerfile)),
      context: folder === '.' ? undefined : folder,
      target,
      args:
        args &&
        withoutVariables(
          Object.fromEntries(pairsOf(args).map(([name, text]) => [name, text ?? `\${${name}:-}`])),
          'build.args',
          reading,
        ),
    }
    if (String(target).startsWith('dev'))
      reading.draft.problems.add(
        `${reading.name} builds the stage "${String(target)}". Name the one for production in build.target`,
      )
    return { build }
  },
  environment(value, reading) {
    // A link to localhost leads nowhere for a visitor.
    const atSite = (name: string, text: string) =>
      /(BASE|APP|PUBLIC|ROOT|SITE)_URL$/.test(name)
        ? text.replace(/https?:\/\/localhost(:\d+)?/, reading.draft.site.origin)
        : text
    // Everybody who has seen the repository knows a key that is written there.
    const valueOf = (name: string, text = `\${${name}:-}`) =>
      OWN_SECRET.test(name) && /^[^$]+$/.test(text)
        ? reading.draft.secret(name)
        : withSecrets(atSite(name, text), reading)
    const env = pairsOf(value).map(([name, text]) => [name, valueOf(name, text)])
    return { env: Object.fromEntries(env) }
  },
  env_file(value, { name, project, draft }) {
    const entries = [value]
      .flat()
      .map(entry => (typeof entry === 'string' ? { path: entry } : mapOf(entry)))
    const paths = entries
      .filter(({ path, required }) => required !== false || project.has(String(path)))
      .map(({ path }) => String(path))
    for (const path of paths.filter(each => !project.has(each)))
      draft.problems.add(`Write ${path}, with the variables of ${name}`)
    for (const path of paths.filter(each => /^(\/|\.\.)/.test(posix.normalize(each))))
      draft.problems.add(`Check that ${name} may have ${path}, which is outside of this folder`)
    return paths.length > 0 ? { env_file: paths } : undefined
  },
  healthcheck(value, reading) {
    const { test, disable, interval, timeout, retries, start_period, ...others } = mapOf(value)
    for (const key of Object.keys(others)) leaveOut(`healthcheck.${key}`, reading)
    if (disable === true || test === undefined || [test].flat()[0] === 'NONE') return undefined
    return {
      healthcheck: {
        test: withoutVariables(test, 'healthcheck', reading),
        interval,
        timeout,
        retries,
        start_period,
      },
    }
  },
  deploy(value, reading) {
    const { resources, replicas, restart_policy: _, ...others } = mapOf(value)
    for (const key of Object.keys(others)) leaveOut(`deploy.${key}`, reading)
    const { memory, cpus } = reading.expand(mapOf(mapOf(resources)['limits']))
    return {
      mem_limit: memory,
      cpus: cpus && Number(cpus),
      scale: Number(replicas) > 1 ? { per_host: replicas } : undefined,
    }
  },
  labels(value, reading) {
    const labels = pairsOf(value).filter(([key]) => !/^(traefik|caddy)/.test(key))
    if (labels.length < pairsOf(value).length)
      leaveOut('the labels for a proxy', reading, '"domains" does their work')
    return labels.length > 0 ? { labels: reading.expand(Object.fromEntries(labels)) } : undefined
  },
  ports(value, reading) {
    for (const entry of reading.expand([value].flat())) {
      const { target, published = target, protocol = 'tcp' } = mapOf(entry)
      const text =
        typeof entry === 'object'
          ? `${String(published)}:${String(target)}/${String(protocol)}`
          : String(entry)
      const [, outside, inside, kind = 'tcp'] =
        /^(?:.*:(?=\d*:))?(?:(\d*):)?(\d+)(?:\/(tcp|udp))?$/.exec(text) ?? []
      if (inside === undefined) leaveOut(`the ports ${text}`, reading, 'write each one in "ports"')
      else
        reading.published.push({
          inside: Number(inside),
          outside: Number(outside || inside),
          protocol: kind,
          isLocal: textsIn(entry).some(text => /127\.0\.0\.1|::1/.test(text)),
        })
    }
    return undefined
  },
  volumes(value, reading) {
    const volumes = reading.expand([value].flat()).flatMap(entry => volumeOf(entry, reading) ?? [])
    return volumes.length > 0 ? { volumes } : undefined
  },
}

/** A service would not work without these, and Muster has nothing like them. */
const ESSENTIAL = [
  'secrets',
  'configs',
  'extends',
  'network_mode',
  'privileged',
  'cap_add',
  'devices',
  'volumes_from',
  'gpus',
]
const ADVICE: Readonly<Record<string, string>> = {
  secrets: 'give the value in env, as ${NAME} from .env.muster',
  configs: 'mount the file by volumes, with :ro',
  extends: 'copy the settings here',
  links: 'services reach each other by their names',
  hostname: 'the others reach it by the name of its service',
  platform: "images are built for the hosts' CPU",
}

/** Returns the services of a Compose file that start without a profile. @throws UsageError */
export function composeServicesOf(
  project: Project,
  file: string,
): Record<string, Record<string, unknown>> {
  const all = Object.entries(mapOf(readFile(project, file)['services'])).map(
    ([name, keys]) => [name, mapOf(keys)] as const,
  )
  return Object.fromEntries(all.filter(([, keys]) => keys['profiles'] === undefined))
}

/** True if a service is neither a database nor a tool for developers. */
export function isApplication({ image, build }: Record<string, unknown>): boolean {
  return build !== undefined || (backendPortOf(image) === undefined && !TOOLS.test(String(image)))
}

/** @throws UsageError */
export function addCompose(project: Project, file: string, draft: Draft): void {
  const { services: written, ...top } = readFile(project, file)
  const services = composeServicesOf(project, file)
  for (const key of Object.keys(top).filter(
    each => !/^(version|name|networks|volumes|secrets|configs|x-.*)$/.test(each),
  ))
    draft.problems.add(`Muster does not read "${key}" in ${file}. Write those services here`)
  for (const name of Object.keys(mapOf(written)).filter(each => !(each in services)))
    draft.notes.add(`${name} is left out, because it has a profile.`)
  for (const [name, volume] of Object.entries(mapOf(top['volumes'])))
    if (mapOf(volume)['external'] || mapOf(volume)['driver_opts'])
      draft.notes.add(`The volume ${name} is a new, empty one on the host.`)
  const variables = parseEnvFile(project.text('.env'))
  const readings = Object.entries(services).map(([name, keys]) => {
    const report = (_: unknown, message: string) =>
      draft.problems.add(`${name}: ${message.split('. ')[0]}; write its value here`)
    const expand = <T>(value: T) => substitute(value, [], variables, report) as T
    const reading: Reading = { name, project, draft, isBuilt: 'build' in keys, expand, published: [] }
    draft.services[name] = serviceOf(keys, reading)
    return reading
  })
  const site = siteOf(readings, services)
  if (site === undefined)
    draft.problems.add(
      'No service publishes a port for HTTP. Give "port" and "domains" to the one that takes the requests',
    )
  for (const reading of readings) connect(reading, reading === site?.reading ? site.port : undefined)
  const awaited = Object.values(services).flatMap(({ depends_on }) => Object.entries(mapOf(depends_on)))
  for (const [name] of awaited.filter(
    ([, how]) => mapOf(how)['condition'] === 'service_completed_successfully',
  ))
    draft.problems.add(
      `${name} runs only once. Remove it, and write its command as pre_deploy of the service that waits for it`,
    )
  if (readings.length === 1 || draft.site.hosts.length === 1 || readings[0] === undefined) return
  for (const service of Object.values(draft.services)) service['hosts'] = draft.site.hosts.slice(0, 1)
  draft.comment(
    readings[0].name,
    'hosts',
    'As in Compose, all run on one host, where they reach each other by name.',
  )
}

function readFile(project: Project, file: string): Record<string, unknown> {
  try {
    return mapOf(parse(project.text(file), { merge: true, logLevel: 'error' }))
  } catch (failure) {
    throw new UsageError(`${file}: ${messageOf(failure)}`)
  }
}

function serviceOf(keys: Record<string, unknown>, reading: Reading): Service {
  const service: Service = {}
  for (const [key, value] of Object.entries(keys)) {
    if (value === null || key.startsWith('x-')) continue
    if (!Object.hasOwn(RULES, key)) leaveOut(key, reading)
    else
      for (const [own, result] of Object.entries(RULES[key]?.(value, reading) ?? {}))
        if (result !== undefined)
          service[own] = own === 'stop' ? { ...mapOf(service[own]), ...mapOf(result) } : result
  }
  // Compose takes `image` as the name of what it builds.
  if (service['build'] !== undefined) delete service['image']
  const volumes = (service['volumes'] ?? []) as string[]
  const ofCode = volumes.filter(volume => volume.startsWith('.'))
  if (
    service['image'] !== undefined &&
    ofCode.length > 0 &&
    volumes.some(volume => !volume.endsWith(':ro'))
  ) {
    // A path in the code changes with each commit, and a database must not restart for that.
    service['volumes'] = volumes.filter(volume => !ofCode.includes(volume))
    reading.draft.problems.add(
      `${reading.name} has data, so it cannot mount ${joinNames(ofCode)} from the code. Put that on the host, and mount it by its absolute path`,
    )
  }
  return service
}

/** Chooses the service and the port that get the domain: port 80 of the host, or else the first that may speak HTTP. */
function siteOf(readings: readonly Reading[], services: Record<string, Record<string, unknown>>) {
  const own = readings.filter(({ name }) => isApplication(services[name] ?? {}))
  const candidates = own.flatMap(reading =>
    reading.published
      .filter(({ inside, protocol }) => protocol === 'tcp' && !NOT_HTTP.includes(inside))
      .map(({ inside, outside, isLocal }) => ({
        reading,
        port: inside,
        rank:
          Number(!isLocal) * 4 +
          Number(outside === 80) * 2 +
          Number(/front|client|web|nginx|proxy/.test(reading.name)),
      })),
  )
  const exposed = own.flatMap(reading => {
    const port = reading.draft.services[reading.name]?.['port']
    return typeof port === 'number' ? { reading, port, rank: 0 } : []
  })
  const all = candidates.length > 0 ? candidates.sort((a, b) => b.rank - a.rank) : exposed
  const [best] = all
  const rival = all.find(({ rank, reading }) => rank === best?.rank && reading !== best.reading)
  rival?.reading.draft.problems.add(
    `${best?.reading.name} has the domain, but ${rival.reading.name} takes requests, too. Check which one visitors should get`,
  )
  return best
}

/** Only the site is public. Compose would also open a database to everybody. */
function connect({ name, draft, published }: Reading, sitePort: number | undefined): void {
  const service = draft.services[name] as Service
  service['port'] = sitePort ?? backendPortOf(service['image'])
  if (sitePort !== undefined)
    Object.assign(
      service,
      { domains: [draft.site.domain] },
      !service['healthcheck'] && { ready: { tcp: true } },
    )
  for (const { inside, outside, protocol } of published.filter(
    port => port.inside !== service['port'],
  )) {
    const suffix = protocol === 'udp' ? '/udp' : ''
    draft.notes.add(
      `Port ${inside}${suffix} of ${name} is closed to visitors. For HTTP, give the service "port" and "domains". Else: ports: ["${outside}:${inside}${suffix}"], public_ports: [${outside}${suffix}]`,
    )
  }
}

function volumeOf(entry: unknown, reading: Reading): string | undefined {
  const { name, project, draft, isBuilt } = reading
  const long = mapOf(entry)
  const parts =
    typeof entry === 'string'
      ? entry.split(':')
      : [long['source'] ?? [], long['target'], long['read_only'] ? 'ro' : []].flat().map(String)
  const [source = '', target, options = ''] = parts
  const volumeNamed = (path: string) => path.replace(/\W+/g, '-').replace(/^-/, '') || name
  // Compose keeps a volume without a name, too. In a built image, it only hides a folder of a mount.
  if (target === undefined)
    return isBuilt || long['type'] === 'tmpfs' ? undefined : `${volumeNamed(name + source)}:${source}`
  const readOnly = options.split(',').includes('ro') ? ':ro' : ''
  if (source.endsWith('docker.sock')) {
    draft.problems.add(
      `${name} mounts the socket of Docker, which would make it root of the host. That is left out`,
    )
    return undefined
  }
  if (/^\w/.test(source)) return `${source}:${target}${readOnly}`
  if (/^\/etc\/(timezone|localtime)$/.test(source)) return `${source}:${target}:ro`
  if (source.startsWith('/')) {
    draft.problems.add(`Check that ${name} may have the folder ${source} of the host`)
    return `${source}:${target}${readOnly}`
  }
  const path = posix.normalize(source).replace(/(.)\/$/, '$1')
  const isData =
    !readOnly &&
    (!project.has(path) ||
      /(^|[/_.-])(data|db|uploads?|media|storage|logs?)([/_-]|$)/.test(
        `${path}/ ${target}`.replace(/\S+\.\w+\/ .*/, ''),
      ))
  if (isData && path !== '.') {
    const volume = volumeNamed(path)
    draft.notes.add(`${source} is the volume ${volume} now. It begins empty, on the host.`)
    return `${volume}:${target}`
  }
  const isSource =
    path === '.' ||
    project.in(path).first('Dockerfile', 'package.json', 'requirements.txt') ||
    /^(src|app)$/.test(posix.basename(path))
  if (!isSource || !isBuilt) return `./${path}:${target}:ro`
  leaveOut(`the mount of ${source}`, reading, 'the image must have the code')
  return undefined
}

/** Gives each variable in a text a place in `.env.muster`. A password that has no value gets a random one. */
function withSecrets(text: string, { project, draft }: Reading): string {
  const known = parseEnvFile(project.text('.env'))
  return text.replace(
    /\$\$|\$(\w+)|\$\{(\w+)(:?[-?+])?[^{}]*\}/g,
    (whole, bare?: string, braced?: string, sign?: string) => {
      const name = bare ?? braced
      if (name === undefined) return whole
      if (known[name]) return draft.secret(name, known[name])
      if (sign?.endsWith('-')) return whole.replace(name, draft.variableOf(name))
      if (
        /(DB|DATABASE|POSTGRES|MYSQL|MARIADB|REDIS|ROOT)\w*_PASS(WORD)?$|^(JWT_|SESSION_|APP_)?SECRET(_KEY(_BASE)?)?$/.test(
          name,
        )
      )
        return draft.secret(name)
      draft.problems.add(`Write ${draft.variableOf(name)}=… into .env.muster`)
      return `\${${draft.variableOf(name)}}`
    },
  )
}

/** Only `env` has variables in Muster. A secret must not get into the file instead. */
function withoutVariables<T>(value: T, key: string, { name, draft, expand }: Reading): T {
  if (!textsIn(value).some(text => /(?<!\$)\$\{?\w*(PASS|SECRET|TOKEN|KEY)/.test(text)))
    return expand(value)
  draft.problems.add(
    `The ${key} of ${name} has a secret. Put that into env, and let a shell read it: [sh, -c, 'exec program "$NAME"']`,
  )
  return value
}

function leaveOut(
  key: string,
  { name, draft }: Reading,
  advice = ADVICE[key] ?? 'Muster has no such setting',
): void {
  if (ESSENTIAL.includes(key)) draft.problems.add(`${key} of ${name} is left out: ${advice}`)
  else draft.notes.add(`${key} of ${name} is left out: ${advice}.`)
}

function backendPortOf(image: unknown): number | undefined {
  const name = /([\w-]+)(:[\w.-]+)?(@.*)?$/.exec(String(image))?.[1] ?? ''
  return Object.hasOwn(BACKENDS, name) ? BACKENDS[name] : undefined
}

function mapOf(value: unknown): Record<string, unknown> {
  return typeof value === 'object' && value !== null && !Array.isArray(value)
    ? (value as Record<string, unknown>)
    : {}
}

/** Reads a map, or a list of `NAME=VALUE`. A name without a value has undefined. */
function pairsOf(value: unknown): [string, string | undefined][] {
  if (!Array.isArray(value))
    return Object.entries(mapOf(value)).map(([name, text]) => [
      name,
      text === null ? undefined : String(text),
    ])
  return value.map(String).map(pair => [pair.replace(/=[^]*/, ''), /=([^]*)/.exec(pair)?.[1]])
}
