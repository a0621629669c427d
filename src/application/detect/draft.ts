/** An application's first file, while it is put together. */
import { Document, isScalar, visit } from 'yaml'
import type { Random } from '../../base/tools/index.ts'

export type Service = Record<string, unknown>

/** The answers to the two questions, and the application's name. */
export interface Answers {
  readonly name: string
  readonly hosts: readonly string[]
  /** The entry for `domains`, without a path. */
  readonly domain: string
  /** The name by which visitors find it. Without a domain, that of the first host. */
  readonly hostname: string
  /** Such as `https://shop.example.org`. */
  readonly origin: string
  /** The source of its new secrets. */
  readonly random: Random
}

export class Draft {
  readonly site: Answers
  /** The files and frameworks that the draft comes from. */
  readonly sources = new Set<string>()
  readonly packages = new Set<string>()
  readonly services: Record<string, Service> = {}
  /** The values for `.env.muster`. */
  readonly secrets: Record<string, string> = {}
  /** The site would not work, or would lose data, until these are done. So no deploy follows. */
  readonly problems = new Set<string>()
  /** True if a problem is in the code. Its repair can change the file, so none is written yet. */
  awaitsCode = false
  /** Things that were left out, or that Muster does not know. */
  readonly notes = new Set<string>()
  readonly #comments = new Map<string, string>()

  constructor(site: Answers) {
    this.site = site
  }

  /** With the prefix, a variable that the shell has for something else does not get to the hosts. */
  variableOf(name: string): string {
    const prefix = `${this.site.name}_`.toUpperCase().replaceAll('-', '_')
    return name.startsWith(prefix) ? name : prefix + name.toUpperCase()
  }

  /** Keeps a secret, by default a new one. @returns the text that stands for it in `env` */
  secret(name: string, value = this.newKey('hex')): string {
    const variable = this.variableOf(name)
    this.secrets[variable] ??= value
    return `\${${variable}}`
  }

  newKey(encoding: 'hex' | 'base64'): string {
    return Buffer.from(this.site.random.bytes(32)).toString(encoding)
  }

  /** Says above a setting why it is there. */
  comment(service: string, key: string, text: string): void {
    this.#comments.set(`${service} ${key}`, text)
  }

  text(): string {
    const { name, hosts } = this.site
    const packages = this.packages.size > 0 ? [...this.packages] : undefined
    const document = new Document(
      { name, hosts: [...hosts], packages, services: this.services },
      { anchorPrefix: 'env' },
    )
    visit(document, {
      Seq: (_, list) => void (list.flow = JSON.stringify(list).length < 140),
      Pair: (_, { key }, path) => {
        const service =
          path.length === 6 && 'key' in (path[4] ?? {}) ? String((path[4] as { key: unknown }).key) : ''
        const comment = isScalar(key)
          ? this.#comments.get(`${service} ${String(key.value)}`)
          : undefined
        if (isScalar(key) && comment !== undefined) key.commentBefore = ` ${comment}`
      },
    })
    const head = [...[...this.problems].map(problem => `TODO: ${problem}`), ...this.notes]
    if (head.length > 0)
      document.commentBefore = head.map(line => ` ${line.replace(/\s+/g, ' ')}`).join('\n')
    return document.toString({ lineWidth: 0, flowCollectionPadding: false })
  }
}
