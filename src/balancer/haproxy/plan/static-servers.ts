import type { TemplateServer } from '../../pool/index.ts'
import type { BalancerConfig } from '../config/config.ts'
import { nameIn, parseStructure, type Section, type ServerLine } from '../file/config-structure.ts'
import { templateData } from '../file/data.ts'
import type { Render } from '../file/template.ts'

type Member = Pick<TemplateServer, 'pool' | 'host' | 'ip' | 'port'>

/** The static servers of a backend that lists the members of a pool. */
interface Backend {
  readonly lines: readonly ServerLine[]
  /** Lines below an `.if`. HAProxy may skip them. */
  readonly conditional: readonly ServerLine[]
  /** The servers that `server-template` lines make. They never belong to a member. */
  readonly numbered: readonly Pick<ServerLine, 'key' | 'name'>[]
}

/** The maximum number of servers of one `server-template` line that the status lists. */
const NUMBERED_MAX = 1_000

/**
 * The static servers: fixed `server` lines in a user's template, outside its loops over members. If a
 * member's server has such a line, the loops leave that server out.
 */
export class StaticServers {
  readonly #byPool = new Map<string, Backend[]>()
  /** Maps each backend to the pools whose members it lists. */
  readonly #poolsByBackend = new Map<string, readonly string[]>()
  /** The names and cookie values of static servers. */
  readonly #names = new Set<string>()
  /** The beginnings of the names that `server-template` lines make. */
  readonly #prefixes = new Set<string>()
  readonly #render: Render
  /** The keys of the servers, such as `web/app-1`. */
  readonly keys = new Set<string>()
  /** The `id` values of the static servers. The servers of members cannot use them. */
  readonly ids = new Set<number>()

  /** @throws TemplateError */
  constructor(render: Render, config: BalancerConfig) {
    this.#render = render
    const { text, samples } = renderSample(render, config) // to see which lines are for members
    const poolOn = ({ ip, ipWithoutPort, name }: ServerLine) =>
      samples.find(sample => sample.ip === (ip ?? ipWithoutPort) || sample.name === name)?.pool
    const isStatic = (line: ServerLine) => poolOn(line) === undefined
    for (const section of parseStructure(text)) {
      const { title, servers, conditionalServers } = section
      const all = [...servers, ...conditionalServers]
      for (const line of all.filter(isStatic)) this.#reserve(line)
      const backend = {
        lines: servers.filter(isStatic),
        conditional: conditionalServers.filter(isStatic),
        numbered: this.#reserveNumbered(section),
      }
      const pools = [...new Set(all.flatMap(line => poolOn(line) ?? []))]
      for (const pool of pools) this.#byPool.set(pool, [...(this.#byPool.get(pool) ?? []), backend])
      if (pools.length > 0) this.#poolsByBackend.set(nameIn(title), pools)
    }
  }

  /**
   * Tells whether a static server already uses this name, as its name or as its cookie value. A member's
   * server cannot have such a name.
   */
  isTaken(name: string): boolean {
    const isNumbered = (prefix: string) =>
      name.startsWith(prefix) && /^\d+$/.test(name.slice(prefix.length))
    return this.#names.has(name) || [...this.#prefixes].some(isNumbered)
  }

  /** Returns the pool whose members a backend lists. Undefined if there is none, or there are several. */
  poolOf(backend: string): string | undefined {
    const pools = this.#poolsByBackend.get(backend)
    return pools?.length === 1 ? pools[0] : undefined
  }

  /** Returns the static servers in the first backend that lists the members of this pool. */
  of(pool: string): readonly Pick<ServerLine, 'key' | 'name'>[] {
    const [backend] = this.#byPool.get(pool) ?? []
    return backend === undefined ? [] : [...backend.lines, ...backend.numbered]
  }

  /**
   * Tells whether a pool has static servers, and all of them are `disabled`. An example is a server for
   * a maintenance page.
   */
  areDisabled(pool: string): boolean {
    const { lines, numbered } = this.#byPool.get(pool)?.[0] ?? { lines: [], numbered: [] }
    return lines.length > 0 && numbered.length === 0 && lines.every(({ disabled }) => disabled)
  }

  /** Tells whether each backend with members of this pool has a static line for the server. */
  includes(server: Member): boolean {
    const backends = this.#byPool.get(server.pool) ?? []
    return backends.length > 0 && backends.every(({ lines }) => lines.some(isLineOf(server)))
  }

  /**
   * Returns where the template disables a server, such as `haproxy.cfg.hbs:12`. Undefined unless the
   * server has static lines, and all of them are `disabled`.
   */
  disabledAt(server: Member): string | undefined {
    const backends = this.#byPool.get(server.pool) ?? []
    const own = backends.flatMap(({ lines, conditional }) =>
      [...lines, ...conditional].filter(isLineOf(server)),
    )
    const [first] = own
    if (first === undefined || !own.every(({ disabled }) => disabled)) return undefined
    return this.#render.placeOf?.(first.key) ?? first.key
  }

  #reserve({ key, name, rest }: ServerLine): void {
    this.keys.add(key)
    this.#names.add(name)
    const valueOf = (option: string) => new RegExp(`(?:^| )${option} (\\S+)`).exec(rest)?.[1]
    const [cookie, id] = [valueOf('cookie'), valueOf('id')]
    if (cookie !== undefined) this.#names.add(cookie)
    if (id !== undefined) this.ids.add(Number(id))
  }

  #reserveNumbered({ title, lines }: Section): Backend['numbered'] {
    return lines.flatMap(line => {
      const [keyword, prefix = '', range = ''] = line.split(' ')
      if (keyword !== 'server-template') return []
      this.#prefixes.add(prefix) // with any number, because the range can be a variable
      const [, first = '1', last = '0'] = /^(?:(\d+)-)?(\d+)$/.exec(range) ?? []
      const length = Math.min(Number(last) - Number(first) + 1, NUMBERED_MAX)
      const names = Array.from({ length }, (_, index) => `${prefix}${Number(first) + index}`)
      const servers = names.map(name => ({ name, key: `${nameIn(title)}/${name}` }))
      for (const { key } of servers) this.keys.add(key)
      return servers
    })
  }
}

/**
 * Returns a function that tells whether a line is for this member's server. Lines are compared by
 * address. If a line's address is a host name, the line's server name is compared with the member's
 * name.
 */
function isLineOf({ host, ip, port }: Member): (line: ServerLine) => boolean {
  return line => {
    if (line.ipWithoutPort !== undefined) return line.ipWithoutPort === ip
    return line.ip === undefined ? line.name === host : line.ip === ip && line.port === port
  }
}

/** Renders a template with one sample member in each pool. @throws TemplateError */
export function renderSample(render: Render, config: BalancerConfig) {
  const samples = Object.keys(config.pools).map(sampleServer)
  return { samples, text: render(templateData(config, samples, new Map(), 1)) }
}

/**
 * Makes up a server for a pool, to see where a template puts the servers of members.
 * @param index gives each sample its own address, in the range for benchmarks (RFC 2544)
 */
function sampleServer(pool: string, index: number): TemplateServer {
  const name = `muster-sample-${index}`
  const ip = `198.18.${(index >> 8) % 256}.${index % 256}`
  return { pool, name, host: name, ip, port: 1, weight: 1, state: 'ready', targetState: 'ready' }
}
