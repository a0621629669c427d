/** An application's first file, while it is put together. */
import { Document, isScalar, visit } from 'yaml'
import type { Random } from '../../base/tools/index.ts'
import type { Project } from './project.ts'

export type Service = Record<string, unknown>

/** The place of the application. */
export interface Site {
  readonly name: string
  readonly hosts: readonly string[]
  /** The load balancers of a running cluster, if they aren't the default ones. */
  readonly balancers?: readonly string[] | undefined
  /** The entry for `domains`, without a path. */
  readonly domain: string
  /** The name by which visitors find it. Without a domain, that of the first host. */
  readonly hostname: string
  /** Such as `https://shop.example.org`. */
  readonly origin: string
  /** True if it also has all names below its domain. */
  readonly hasSubdomains?: boolean
}

export interface Question {
  readonly text: string
  readonly default: string
  /** Maps each possible answer to its label. Default: any text. */
  readonly choices?: Readonly<Record<string, string>>
  /** True if the answer is any number of the choices, with spaces between them. */
  readonly isMany?: boolean
  readonly isSecret?: boolean
  /** True if it is about environment variables, which the user can review on their own. */
  readonly isAboutVariables?: boolean
  /** Returns what is wrong with an answer. */
  readonly check?: (answer: string) => string | undefined
}

/** The settings of an image, with the keys of `docker image inspect`. */
export interface ImageConfig {
  readonly ExposedPorts?: object | null
  readonly Volumes?: object | null
  readonly WorkingDir?: string | undefined
  readonly Env?: readonly string[] | null
  readonly Cmd?: readonly string[] | null
  readonly Entrypoint?: readonly string[] | null
}

/** The result of `copyComposeFile`. */
export interface ComposeFile {
  /** The name of the original in the repository's root directory. */
  readonly name: string
  readonly text: string
}

export interface Docker {
  /**
   * Returns the output of `docker compose config`. Paths in the repository begin with a dot.
   * @param envFile a text with the only environment variables that Compose gets. Default: no variable is replaced
   * @throws UsageError
   */
  compose(files: readonly ComposeFile[], envFile?: string): Promise<unknown>
  /** Builds a Dockerfile that needs no files. Undefined if the engine cannot. */
  image(dockerfile: string): Promise<ImageConfig | undefined>
}

/** The user and their machine. */
export interface Laptop {
  /** Undefined without a terminal. */
  readonly ask: ((question: Question) => Promise<string>) | undefined
  /** True if the user also wants the questions that have a safe default. */
  readonly asksAll: boolean
  /** Undefined if it is not installed. */
  readonly docker: Docker | undefined
  /** The working directory, for secrets and the examples of their files. Everything else is read from the files that a deploy sends. */
  readonly files: Project
  readonly isTracked: (path: string) => boolean
  /** The names of the variables in `.env.muster`, and in the shell. */
  readonly saved: readonly string[]
  readonly exported: readonly string[]
  readonly nodeMajor: string
  readonly random: Random
}

/** Returns the lines of an application's file that wait for the user. */
export function openPointsIn(text: string): string[] {
  return [...text.matchAll(/^# OPEN: (.*)/gm)].map(([, point = '']) => point)
}

export function wordsOf(answer: string): string[] {
  return answer.split(/[\s,]+/).filter(Boolean)
}

export class Draft {
  readonly site: Site
  readonly laptop: Laptop
  readonly runtimes: Record<string, string> = {}
  readonly packages = new Set<string>()
  readonly services: Record<string, Service> = {}
  dnsHook: string | undefined
  /** More files to write, by their paths. */
  readonly files: Record<string, string> = {}
  /** The values for `.env.muster`. One that is there already stays. */
  readonly secrets: Record<string, string> = {}
  /** The questions that nobody has answered. No deploy runs while the file has one. */
  readonly open = new Set<string>()
  /** The comments at the top of the file: what Muster left out, changed or assumed. */
  readonly notes = new Set<string>()
  /** Maps the path that a volume stands for to its name. */
  readonly #volumes = new Map<string, string>()
  readonly #comments = new Map<string, string>()

  constructor(site: Site, laptop: Laptop) {
    this.site = site
    this.laptop = laptop
  }

  /** Without a terminal, the default applies and the question stays open. @param isRequired false if the default is safe */
  async ask(question: Question, isRequired = true): Promise<string> {
    const { ask, asksAll } = this.laptop
    if (ask !== undefined && (isRequired || asksAll)) return (await ask(question)).trim()
    const { text, choices, isMany, default: answer } = question
    const among = isMany ? ` (${Object.keys(choices ?? {}).join(', ')})` : ''
    const label = isMany ? answer : (choices?.[answer] ?? answer)
    if (isRequired) this.open.add(`${text}${among} Assumed: ${label || 'no answer'}`)
    return answer
  }

  /** Asks about a problem that no answer can repair. */
  async warn(problem: string): Promise<void> {
    const choices = {
      open: 'Stop before the deploy, so that I can fix this',
      accept: 'Continue anyway',
    }
    const answer = await this.laptop.ask?.({ text: problem, choices, default: 'open' })
    this[answer === 'accept' ? 'notes' : 'open'].add(problem)
  }

  /** Returns a secret's name in `.env.muster`. The shell beats that file, so it is no name that the shell has. */
  variableOf(name: string): string {
    const [prefix = '', own = ''] = [`${this.site.name}_`, name].map(text =>
      text.toUpperCase().replace(/\W/g, '_'),
    )
    const variable = own.startsWith(prefix) ? own : prefix + own
    const { saved, exported } = this.laptop
    return exported.includes(variable) && !saved.includes(variable)
      ? this.variableOf(`${variable}_2`)
      : variable
  }

  hasSecret(name: string): boolean {
    const variable = this.variableOf(name)
    return variable in this.secrets || this.laptop.saved.includes(variable)
  }

  /** Keeps a given secret. @returns the text that stands for it in `env` */
  secret(name: string, value: string): string {
    const variable = this.variableOf(name)
    return (this.secrets[variable] ??= value) === value
      ? `\${${variable}}`
      : this.secret(`${name}_2`, value)
  }

  /** Makes a secret, once for each name. @param example a cipher takes only a key of the same form */
  newSecret(name: string, example = ''): string {
    const bytes = Buffer.from(this.laptop.random.bytes(128))
    const length = example.length === 32 ? 32 : example.length > 64 ? 128 : 64
    const value =
      /^(base64:|[\w+/-]{43}=$)/.test(example) || /FERNET/.test(name)
        ? (example.startsWith('base64:') ? 'base64:' : '') +
          bytes.toString('base64', 0, 32).replace(/[+/]/g, 'A')
        : bytes.toString('hex').slice(0, /PASS/i.test(name) ? 32 : length)
    return this.secret(name, this.secrets[this.variableOf(name)] ?? value)
  }

  /** Adds a service. @returns its name, which has a number if the wanted one is taken */
  add(wanted: string, service: Service): string {
    const plain = wanted.replace(/[^\w-]+/g, '-').replace(/^[-_]+/, '') || 'app'
    let name = plain
    for (let count = 2; name in this.services; count++) name = `${plain}-${count}`
    this.services[name] = service
    return name
  }

  /** Returns the name of the volume for a path. Two paths never get the same. */
  volumeFor(path: string): string {
    let name = path
      .replace(/\W+/g, '-')
      .replace(/^[-_]+|-$/g, '')
      .padEnd(2, '0')
    while ([...this.#volumes].some(([other, taken]) => other !== path && taken === name)) name += '-2'
    this.#volumes.set(path, name)
    return name
  }

  /** Adds a comment above a setting, if there is a text. */
  comment(service: string, key: string, text: string | false | undefined): void {
    if (text) this.#comments.set(`${service} ${key}`, text.replace(/\s+/g, ' '))
  }

  text(): string {
    const document = new Document(
      {
        name: this.site.name,
        hosts: [...this.site.hosts],
        balancers: this.site.balancers && [...this.site.balancers],
        runtimes: unlessEmpty(this.runtimes),
        packages: unlessEmpty([...this.packages]),
        include: unlessEmpty(Object.keys(this.files)),
        acme: this.dnsHook && { dns_hook: this.dnsHook },
        services: this.services,
      },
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
    const head = [...[...this.open].map(point => `OPEN: ${point}`), ...this.notes]
    if (head.length > 0)
      document.commentBefore = head.map(line => ` ${line.replace(/\s+/g, ' ')}`).join('\n')
    return document.toString({ lineWidth: 0, flowCollectionPadding: false })
  }
}

export function unlessEmpty<T extends object>(all: T): T | undefined {
  return Object.keys(all).length > 0 ? all : undefined
}
