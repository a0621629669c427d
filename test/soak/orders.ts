/**
 * Defines `orders`, the application that has data, and simulates its operator. When Muster asks for
 * consent, the operator accepts a database restart, but nothing else.
 */
import { readFileSync, writeFileSync } from 'node:fs'
import { commit, folderOf, muster } from '../booted/laptop.ts'
import { FILES, sh } from '../booted/shell.ts'
import type { Edit, Ledger } from './history.ts'
import type { Host } from './host.ts'
import { type Site, siteSettingsOf } from './laptop.ts'
import { DOMAINS } from './writers.ts'

/**
 * The options for the first server, which stores the data. /var/lib/docker is a plain directory,
 * because Docker's overlay file system can't be stacked on the host's own overlay.
 */
export const DATA_HOST = { disk: '2g', variables: 'BOOT_CONTAINERS=yes BOOT_PLAIN=/var/lib/docker' }

const NAME = 'orders'
const APT = 'apt-get install -qq -y --no-install-recommends'
const IMAGES = { first: 'postgres:15', second: 'postgres:15.1', damaging: 'postgres:damaging' }
const DAMAGED_STATUS = 42
/**
 * The initial values of the parts of `muster.yaml` that the edits change. A new version also replaces
 * the database's clients.
 */
const FIRST = {
  version: 0,
  database: 'db',
  process: 'notes',
  volume: 'data',
  folder: 'uploads',
  image: IMAGES.first,
  isReordered: false,
}
type Choices = typeof FIRST

export class Orders {
  readonly #site: Site
  /**
   * The hosts that run the database's clients. The first has all the data, although `muster.yaml`
   * doesn't say so.
   */
  readonly #servers: [Host, Host]
  readonly #ledger: Ledger
  readonly #say: (line: string) => void
  #current = FIRST
  #previous = FIRST
  #committed: Choices | undefined
  #count = 0

  constructor(site: Site, ledger: Ledger, say: (line: string) => void) {
    this.#site = site
    this.#servers = site.servers.slice(0, 2) as [Host, Host]
    this.#ledger = ledger
    this.#say = say
  }

  /** Installs Python and Docker, and creates the images locally because no registry is reachable. */
  async setUp(): Promise<void> {
    const [first, second] = this.#servers
    await Promise.all([
      sh(`git init -q ${folderOf(NAME)}; cp test/soak/orders.py ${folderOf(NAME)}
        sh test/package/deploy/make-image.sh postgresql >${FILES}/postgres.tar`),
      first.sh(`${APT} python3-psycopg2 docker.io`),
      second.sh(`${APT} python3-psycopg2`),
    ])
    const options = readFileSync('test/package/deploy/postgres.options', 'utf8').trim()
    const damage = `find $PGDATA/base -type f -delete && exit ${DAMAGED_STATUS}`
    await first.sh(`docker import ${options} /mnt/postgres.tar ${IMAGES.first}
      docker create --name model ${IMAGES.first}
      docker commit -c 'ENV PG_MINOR=1' model ${IMAGES.second}
      docker commit -c 'ENTRYPOINT ["sh", "-c", "${damage}"]' -c 'CMD ["postgres"]' model ${IMAGES.damaging}
      docker rm -v model`)
  }

  /**
   * Deploys the last `muster.yaml` that worked, which reverts a failed edit. Returns the exit status.
   */
  async deploy(): Promise<number> {
    return (await this.#deploy('deploy', this.#current)).status
  }

  /** Runs an edit, and records it. */
  async edit(kind: Edit['kind']): Promise<Edit> {
    const startMs = Date.now()
    const version = ++this.#count
    const next = { ...this.#current, ...this.#changeFor(kind), version }
    const { status, refusals } =
      kind === 'rollback' ? await this.#type(kind, 'rollback') : await this.#deploy(kind, next)
    // Use a new version from now on, because Muster refuses to deploy a version that was rolled back.
    if (kind === 'rollback') this.#current = next
    else if (status === 0) [this.#previous, this.#current] = [this.#current, next]
    const edit = {
      kind,
      startMs,
      endMs: Date.now(),
      status,
      refusals: refusals.map(({ code }) => code),
      ...(kind === 'damaging-image' && { hasDamaged: await this.#hasDamagedSince(startMs) }),
    }
    this.#ledger.edits.push(edit)
    return edit
  }

  #changeFor(kind: Edit['kind']): Partial<Choices> {
    const { image, isReordered } = this.#current
    const changes: Record<Edit['kind'], Partial<Choices>> = {
      'rename-database': { database: `db${this.#count}` },
      'rename-process': { process: `notes${this.#count}` },
      'rename-volume': { volume: `data${this.#count}` },
      'rename-path': { folder: `uploads${this.#count}` },
      'reorder-hosts': { isReordered: !isReordered },
      'good-image': { image: image === IMAGES.first ? IMAGES.second : IMAGES.first },
      'damaging-image': { image: IMAGES.damaging },
      revert: this.#previous,
      rollback: {},
    }
    return changes[kind]
  }

  async #deploy(title: string, choices: Choices) {
    if (choices !== this.#committed) {
      writeFileSync(`${folderOf(NAME)}/muster.yaml`, JSON.stringify(this.#fileFor(choices)))
      await commit(NAME, String(choices.version))
      this.#committed = choices
    }
    const result = await this.#type(title, 'deploy')
    const restarts = result.refusals.flatMap(({ code, token = '' }) =>
      code === 'database-restarts' ? ['--accept', token] : [],
    )
    return restarts.length > 0 ? await this.#type(title, 'deploy', ...restarts) : result
  }

  async #type(title: string, ...args: string[]) {
    this.#say(`${title} ${NAME} begins: muster ${args.join(' ')}`)
    const { status, output } = await muster(NAME, ...args, '-o', 'json')
    const [json = '{}'] = /^\{\n[^]*?^\}$/m.exec(output) ?? []
    const text = output.replace(json, '').trim().replaceAll(/^/gm, '    | ')
    this.#say(`${title} ${NAME} ends with status ${status}${status === 0 ? '' : `\n${text}`}`)
    const { refusals = [] } = JSON.parse(json) as { refusals?: { code: string; token?: string }[] }
    return { status, refusals }
  }

  /**
   * Asks Docker whether the damaging image ran, because a deploy can also fail before it gets that far.
   */
  async #hasDamagedSince(startMs: number): Promise<boolean> {
    const { output } = await this.#servers[0].run(
      `docker events --since ${Math.floor(startMs / 1_000)} --until 0s --filter event=die`,
    )
    return output.includes(`exitCode=${DAMAGED_STATUS}`)
  }

  #fileFor({ database, process, volume, folder, image, isReordered }: Choices): object {
    const servers = this.#servers.map(({ ip }) => ip)
    const settings = siteSettingsOf(this.#site)
    const command = 'python3 orders.py'
    const prefix = `${database.toUpperCase()}_SERVICE`
    return {
      name: NAME,
      hosts: [...(isReordered ? servers.toReversed() : servers), ...settings.balancers],
      ...settings,
      services: {
        web: {
          command,
          hosts: servers,
          domains: [DOMAINS.client],
          env: { PGHOST: `\${${prefix}_HOST}`, PGPORT: `\${${prefix}_PORT}`, PGPASSWORD: 'secret' },
        },
        [process]: {
          command,
          domains: [DOMAINS.process],
          data: ['db', folder],
          env: { FOLDER: folder },
        },
        [database]: {
          image,
          port: 5432,
          volumes: [`${volume}:/var/lib/postgresql/data`],
          env: { POSTGRES_PASSWORD: 'secret' },
        },
      },
    }
  }
}
