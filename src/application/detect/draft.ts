/** A draft of an application's first `muster.yaml`, which detection fills in step by step. */
import { Document, isScalar, visit } from 'yaml'
import type { Random } from '../../base/tools/index.ts'
import type { Project } from './project.ts'

export type Service = Record<string, unknown>

/** Where the application is deployed, and the address at which users reach it. */
export interface Site {
  readonly name: string
  readonly hosts: readonly string[]
  /** The load balancers of a running cluster, if they aren't the default ones. */
  readonly balancers?: readonly string[] | undefined
  /** The value for the `domains` setting, without a path. */
  readonly domain: string
  /**
   * The hostname at which users reach the site. Without a domain, this is the address of the first
   * host.
   */
  readonly hostname: string
  /** The site's scheme and hostname, such as `https://shop.example.org`. */
  readonly origin: string
  /** True if the site also serves all subdomains of its domain. */
  readonly hasSubdomains?: boolean
}

export interface Question {
  readonly text: string
  readonly default: string
  /** Maps each possible answer to its label. If omitted, any text is accepted. */
  readonly choices?: Readonly<Record<string, string>>
  /** True if the user can select any number of choices. The answer is then a space-separated list. */
  readonly isMany?: boolean
  readonly isSecret?: boolean
  /** True if the question is about environment variables, which the user can review separately. */
  readonly isAboutVariables?: boolean
  /** Validates an answer. Returns an error message, or undefined if the answer is valid. */
  readonly check?: (answer: string) => string | undefined
}

/** An image's configuration, with the same keys as in `docker image inspect`. */
export interface ImageConfig {
  readonly ExposedPorts?: object | null
  readonly Volumes?: object | null
  readonly WorkingDir?: string | undefined
  readonly Env?: readonly string[] | null
  readonly Cmd?: readonly string[] | null
  readonly Entrypoint?: readonly string[] | null
}

/** A normalized copy of a Compose file, as returned by `copyComposeFile`. */
export interface ComposeFile {
  /** The name of the original file in the repository's root directory. */
  readonly name: string
  readonly text: string
}

export interface Docker {
  /**
   * Returns the output of `docker compose config`. Paths inside the repository begin with a dot.
   * @param envFile The contents of an environment file, which provides the only variables that Compose
   *   sees. If omitted, no variables are interpolated.
   * @throws UsageError
   */
  compose(files: readonly ComposeFile[], envFile?: string): Promise<unknown>
  /**
   * Builds a Dockerfile that needs no build context, and returns the image's configuration. Returns
   * undefined if Docker can't build it.
   */
  image(dockerfile: string): Promise<ImageConfig | undefined>
}

/** The user's machine, and the means of asking the user questions. */
export interface ClientMachine {
  /** Asks the user a question. Undefined if there is no terminal. */
  readonly ask: ((question: Question) => Promise<string>) | undefined
  /** True if the user also wants to be asked the questions that have a safe default. */
  readonly asksAll: boolean
  /** Undefined if Docker isn't installed. */
  readonly docker: Docker | undefined
  /**
   * The working directory, which is only used to read secrets and example environment files. Everything
   * else is read from the files that a deploy uploads.
   */
  readonly files: Project
  readonly isTracked: (path: string) => boolean
  /**
   * `saved` lists the names of the variables in `.env.muster`, and `exported` lists those in the user's
   * shell.
   */
  readonly saved: readonly string[]
  readonly exported: readonly string[]
  readonly nodeMajor: string
  readonly random: Random
}

/**
 * Returns the unresolved `# OPEN:` comments in a `muster.yaml`, which the user still has to deal with.
 */
export function listOpenQuestions(text: string): string[] {
  return [...text.matchAll(/^# OPEN: (.*)/gm)].map(([, point = '']) => point)
}

/** Splits an answer into words at whitespace and commas. */
export function splitAnswer(answer: string): string[] {
  return answer.split(/[\s,]+/).filter(Boolean)
}

export class DraftConfig {
  readonly site: Site
  readonly client: ClientMachine
  readonly runtimes: Record<string, string> = {}
  readonly packages = new Set<string>()
  readonly services: Record<string, Service> = {}
  dnsHook: string | undefined
  /** The contents of additional files to write, keyed by path. */
  readonly files: Record<string, string> = {}
  /** The values to write to `.env.muster`. A variable that is already in that file keeps its value. */
  readonly secrets: Record<string, string> = {}
  /**
   * The questions that haven't been answered. Muster refuses to deploy while `muster.yaml` contains any
   * of them.
   */
  readonly open = new Set<string>()
  /** The comments at the top of `muster.yaml`, which say what Muster left out, changed or assumed. */
  readonly notes = new Set<string>()
  /** Maps each path to the name of the volume that was created for it. */
  readonly #volumes = new Map<string, string>()
  readonly #comments = new Map<string, string>()
  /** The `NAME: value` lines that are suggested for each owner's `env`. */
  readonly #suggestions = new Map<string, string[]>()

  constructor(site: Site, client: ClientMachine) {
    this.site = site
    this.client = client
  }

  /**
   * Asks the user a question and returns the answer. Without a terminal, returns the default and
   * records a required question as open.
   * @param isRequired False if the default is safe. The question is then only asked if `asksAll` is
   *   set.
   */
  async ask(question: Question, isRequired = true): Promise<string> {
    const { ask, asksAll } = this.client
    if (ask !== undefined && (isRequired || asksAll)) return (await ask(question)).trim()
    const { text, choices, isMany, default: answer } = question
    const among = isMany ? ` (${Object.keys(choices ?? {}).join(', ')})` : ''
    const label = isMany ? answer : (choices?.[answer] ?? answer)
    if (isRequired) this.open.add(`${text}${among} Assumed: ${label || 'no answer'}`)
    return answer
  }

  /**
   * Reports a problem that the user has to fix by hand. The problem is recorded as open, which blocks
   * the deploy, unless the user chooses to continue anyway.
   */
  async warn(problem: string): Promise<void> {
    const choices = {
      open: 'Stop before the deploy, so that I can fix this',
      accept: 'Continue anyway',
    }
    const answer = await this.client.ask?.({ text: problem, choices, default: 'open' })
    this[answer === 'accept' ? 'notes' : 'open'].add(problem)
  }

  /**
   * Returns the variable name under which a secret is stored in `.env.muster`. Names that are set in
   * the user's shell are avoided, because the shell takes precedence over that file.
   */
  chooseVariableName(name: string): string {
    const [prefix = '', baseName = ''] = [`${this.site.name}_`, name].map(text =>
      text.toUpperCase().replace(/\W/g, '_'),
    )
    const variable = baseName.startsWith(prefix) ? baseName : prefix + baseName
    const { saved, exported } = this.client
    return exported.includes(variable) && !saved.includes(variable)
      ? this.chooseVariableName(`${variable}_2`)
      : variable
  }

  hasSecret(name: string): boolean {
    const variable = this.chooseVariableName(name)
    return variable in this.secrets || this.client.saved.includes(variable)
  }

  /**
   * Stores a secret value for `.env.muster`.
   * @returns the `${NAME}` reference to use in `env`.
   */
  storeSecret(name: string, value: string): string {
    const variable = this.chooseVariableName(name)
    return (this.secrets[variable] ??= value) === value
      ? `\${${variable}}`
      : this.storeSecret(`${name}_2`, value)
  }

  /**
   * Generates a random secret, or reuses the one that already exists under this name.
   * @param example An example value whose length and encoding are imitated, because ciphers only accept
   *   keys in a specific format.
   * @returns the `${NAME}` reference to use in `env`.
   */
  generateSecret(name: string, example = ''): string {
    const bytes = Buffer.from(this.client.random.bytes(128))
    const length = example.length === 32 ? 32 : example.length > 64 ? 128 : 64
    const value =
      /^(base64:|[\w+/-]{43}=$)/.test(example) || /FERNET/.test(name)
        ? (example.startsWith('base64:') ? 'base64:' : '') +
          bytes.toString('base64', 0, 32).replace(/[+/]/g, 'A')
        : bytes.toString('hex').slice(0, /PASS/i.test(name) ? 32 : length)
    return this.storeSecret(name, this.secrets[this.chooseVariableName(name)] ?? value)
  }

  /**
   * Adds a service to the draft.
   * @returns the service's name, with a numeric suffix if `wanted` is already taken.
   */
  addService(wanted: string, service: Service): string {
    const plain = wanted.replace(/[^\w-]+/g, '-').replace(/^[-_]+/, '') || 'app'
    let name = plain
    for (let count = 2; name in this.services; count++) name = `${plain}-${count}`
    this.services[name] = service
    return name
  }

  /** Returns the name of the volume for a path. Different paths always get different names. */
  chooseVolumeName(path: string): string {
    let name = path
      .replace(/\W+/g, '-')
      .replace(/^[-_]+|-$/g, '')
      .padEnd(2, '0')
    while ([...this.#volumes].some(([other, taken]) => other !== path && taken === name)) name += '-2'
    this.#volumes.set(path, name)
    return name
  }

  /**
   * Adds a comment above one of a service's settings. Does nothing if `text` is empty, false or
   * undefined.
   */
  comment(service: string, key: string, text: string | false | undefined): void {
    if (text) this.#comments.set(`${service} ${key}`, text.replace(/\s+/g, ' '))
  }

  /** Adds a variable to a comment at the end of the file, from which the user can copy it. */
  suggestVariable(owner: string, name: string, value: string): void {
    const line = `${name}: ${/^[\w./-]+$/.test(value) ? value : JSON.stringify(value)}`
    this.#suggestions.set(owner, [...(this.#suggestions.get(owner) ?? []), line])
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
    const suggestions = [...this.#suggestions].flatMap(([owner, lines]) => [
      ` The example file for ${owner.replace(/\s+/g, ' ')} also has these development values. Copy the ones that you need into env:`,
      ...lines.map(line => `   ${line}`),
    ])
    if (suggestions.length > 0) document.comment = suggestions.join('\n')
    return document.toString({ lineWidth: 0, flowCollectionPadding: false })
  }
}

export function unlessEmpty<T extends object>(all: T): T | undefined {
  return Object.keys(all).length > 0 ? all : undefined
}
