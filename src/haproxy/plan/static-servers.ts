import type { TemplateServer } from '../../pool/index.ts'
import type { BalancerConfig } from '../config/config.ts'
import { parseStructure, type ServerLine } from '../file/config-structure.ts'
import { templateData } from '../file/data.ts'
import type { Render } from '../file/template.ts'

/**
 * The servers that a user's template lists itself, beside its loops over members. A member with
 * such a line is not listed again.
 */
export class StaticServers {
  /** By pool: the static servers of each backend that lists the pool's members. */
  readonly #byPool = new Map<string, (readonly ServerLine[])[]>()
  /** By backend: the pools whose members it lists. */
  readonly #poolsByBackend = new Map<string, readonly string[]>()
  /** Such as `web/app-1`. */
  readonly keys = new Set<string>()
  /** Names that members' servers cannot have. */
  readonly names = new Set<string>()

  /** @throws TemplateError */
  constructor(render: Render, config: BalancerConfig) {
    const { text, samples } = renderSample(render, config) // to see which lines are for members
    const poolOn = ({ ip, name }: ServerLine) =>
      samples.find(sample => sample.ip === ip || sample.name === name)?.pool
    const isStatic = (line: ServerLine) => poolOn(line) === undefined
    for (const { title, servers, conditionalServers } of parseStructure(text)) {
      const lines = [...servers, ...conditionalServers]
      for (const { key, name } of lines.filter(isStatic)) {
        this.keys.add(key)
        this.names.add(name)
      }
      const inBackend = servers.filter(isStatic) // HAProxy may skip those below an `.if`
      const pools = [...new Set(lines.flatMap(line => poolOn(line) ?? []))]
      for (const pool of pools) this.#byPool.set(pool, [...(this.#byPool.get(pool) ?? []), inBackend])
      if (pools.length > 0) this.#poolsByBackend.set(title.split(' ')[1] ?? '', pools)
    }
  }

  /** Returns the pool whose members a backend lists. Undefined if there is none, or there are several. */
  poolOf(backend: string): string | undefined {
    const pools = this.#poolsByBackend.get(backend)
    return pools?.length === 1 ? pools[0] : undefined
  }

  /** Returns the static servers beside the members of a pool, in its first backend. */
  of(pool: string): readonly ServerLine[] {
    return this.#byPool.get(pool)?.[0] ?? []
  }

  /** Tells whether each backend with members of this pool has a static line for the server. */
  includes({ pool, host, ip, port }: Omit<TemplateServer, 'targetState'>): boolean {
    const backends = this.#byPool.get(pool) ?? []
    // A line with a host name as address is compared by the server's name.
    const isFor = (line: ServerLine) =>
      line.ip === undefined ? line.name === host : line.ip === ip && line.port === port
    return backends.length > 0 && backends.every(lines => lines.some(isFor))
  }
}

/** Renders a template with one sample member in each pool. @throws TemplateError */
export function renderSample(render: Render, config: BalancerConfig) {
  const samples = Object.keys(config.pools).map(sampleServer)
  return { samples, text: render(templateData(config, samples, new Map(), 1)) }
}

/** @param index gives each sample its own address, in the range for benchmarks (RFC 2544) */
function sampleServer(pool: string, index: number): TemplateServer {
  const name = `muster-sample-${index}`
  const ip = `198.18.${(index >> 8) % 256}.${index % 256}`
  return { pool, name, host: name, ip, port: 1, weight: 1, state: 'ready', targetState: 'ready' }
}
