/** The application with data, and its operator. The operator accepts the restart of a database when Muster asks, and nothing else. */
import { readFileSync, writeFileSync } from 'node:fs'
import { commit, folderOf, muster } from '../booted/laptop.ts'
import { FILES, sh } from '../booted/shell.ts'
import type { Edit, Ledger } from './history.ts'
import type { Host } from './host.ts'
import { type Site, siteSettingsOf } from './laptop.ts'
import { DOMAINS } from './writers.ts'

/** The options of the first server, which gets the data. Docker's overlay cannot be on the host's overlay. */
export const DATA_HOST = { disk: '2g', variables: 'BOOT_CONTAINERS=yes BOOT_PLAIN=/var/lib/docker' }

const NAME = 'orders'
const APT = 'apt-get install -qq -y --no-install-recommends'
const IMAGES = { first: 'postgres:15', second: 'postgres:15.1', damaging: 'postgres:damaging' }
const DAMAGED_STATUS = 42
/** The parts of the file that the edits change. A new version also switches the database's clients. */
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
  /** They run the database's clients. The first one has all data, although the file does not say so. */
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

  /** Installs Python, Docker and the images, because no registry can be reached. */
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

  /** Deploys the last file that has worked. So it reverts an edit that has not. @returns the exit status */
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
    // After a rollback, Muster refuses the version that it has left.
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

  /** Asks the engine, because a deploy can also fail before that image has run. */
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
