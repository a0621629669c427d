/**
 * A site with two booted hosts and several applications. For each of the applications' data stores, a
 * client continuously writes numbered rows.
 */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { existsSync, readFileSync, writeFileSync } from 'node:fs'
import { type IncomingMessage, request } from 'node:http'
import { text } from 'node:stream/consumers'
import { setTimeout as pause } from 'node:timers/promises'
import { Host } from '../../booted/host.ts'
import { commit, folderOf, forgetHostKey, muster, musterCommand } from '../../booted/laptop.ts'
import { FILES, sh } from '../../booted/shell.ts'
import { TestProcess } from '../../harness/test-process.ts'
import { eventually, until } from '../../harness/wait.ts'
import { runAccepting } from '../../support/accepting.ts'

export const CONDA = process.env['CONDA_PARTS'] ?? ''
const DATABASES = process.env['CONDA_DATABASES'] ?? ''
const OPTIONS = { disk: '5g', variables: 'BOOT_CONTAINERS=yes BOOT_PLAIN=/var/lib/docker' }
export const HOSTS = [new Host('one', 11, OPTIONS), new Host('two', 12, OPTIONS)] as const

export const MARIADB_ENV = {
  MARIADB_USER: 'shop',
  MARIADB_PASSWORD: 'secret',
  MARIADB_DATABASE: 'shop',
  MARIADB_ROOT_PASSWORD: 'root',
}
const REDIS = 'redis-server --dir /data --protected-mode no'
const APPLICATIONS = {
  shop: {
    stores: ['postgres'],
    web: {
      build: buildThatRuns('SELECT 1'),
      env: {
        PGHOST: '${DB_SERVICE_HOST}',
        PGPORT: '${DB_SERVICE_PORT}',
        PGPASSWORD: '${SHOP_PASSWORD}',
      },
    },
    db: {
      image: 'postgres:15',
      port: 5432,
      volumes: ['data:/var/lib/postgresql/data'],
      env: { POSTGRES_PASSWORD: 'secret' },
    },
  },
  till: {
    stores: ['postgres'],
    web: { env: { PGHOST: '${DB_SERVICE_HOST}', PGPORT: '${DB_SERVICE_PORT}', PGPASSWORD: 'secret' } },
    db: {
      image: 'postgres:15',
      port: 5432,
      volumes: ['/srv/till/pg:/var/lib/postgresql/data'],
      env: { POSTGRES_PASSWORD: 'secret' },
    },
  },
  blog: {
    stores: ['mysql'],
    web: {},
    db: { image: 'mariadb:10', port: 3306, volumes: ['data:/var/lib/mysql'], env: MARIADB_ENV },
  },
  wiki: {
    stores: ['sqlite', 'files'],
    web: { data: ['db', 'uploads'], env: { FOLDER: 'uploads' } },
    db: undefined,
  },
  zoo: {
    stores: ['redis', 'aof', 'mongo', 'etcd', 'loose'],
    web: { data: true },
    db: undefined,
    others: {
      redis: {
        image: 'redis:7',
        command: `${REDIS} --requirepass secret`,
        port: 6379,
        volumes: ['redis:/data'],
      },
      aof: {
        image: 'redis:7',
        command: `${REDIS} --appendonly yes`,
        port: 6379,
        volumes: ['aof:/data'],
      },
      mongo: { image: 'mongo:8', port: 27017, volumes: ['mongo:/data/db'] },
      etcd: {
        image: 'example/registry:1',
        port: 2379,
        ready: { tcp: true },
        volumes: ['etcd:/var/lib/registry'],
      },
    },
  },
}

/** Returns a build command that queries the database, as a build that prerenders pages does. */
export function buildThatRuns(query: string): string {
  return `python3 -c "import psycopg2; psycopg2.connect(user='postgres').cursor().execute('${query}')"`
}

export const say = (line: string) => console.log(`[${Math.round(process.uptime())} s] ${line}`)
export const otherThan = (host: Host) => (host === HOSTS[0] ? HOSTS[1] : HOSTS[0])

/**
 * Installs Python and Docker, and creates the images locally because no registry is reachable. All the
 * images share one layer. `postgres:17` needs `CONDA_PARTS`. The later images need `CONDA_DATABASES`.
 */
export async function setUpHosts(hosts: readonly Host[]): Promise<void> {
  const tar = `${FILES}/image.tar`
  const image =
    existsSync(tar) ||
    sh(`sh test/package/deploy/make-image.sh postgresql mariadb-server python3-psycopg2 ${DATABASES && 'redis-server etcd-server'} >${tar}
      [ -z '${CONDA}' ] || tar -rf ${tar} -C / --exclude weed --exclude mongos --exclude include --exclude '*.a' .${CONDA} ${DATABASES && `.${DATABASES}`}`)
  const setUp = async (host: Host) => {
    await forgetHostKey(host.ip).catch(() => undefined)
    await host.setUp()
    await Promise.all([
      image,
      host.sh(
        `apt-get install -qq -y --no-install-recommends docker.io python3-psycopg2 python3-pymysql ${DATABASES && 'python3-pymongo'}`,
      ),
    ])
    const options = readFileSync('test/package/deploy/postgres.options', 'utf8').trim()
    const [volume = ''] = /-c 'VOLUME.*?'/.exec(options) ?? []
    await host.sh(`docker import ${options.replace(volume, '')} /mnt/image.tar model
      docker create --name model model
      docker commit ${volume} model postgres:15
      docker commit ${volume} -c 'ENTRYPOINT ["false"]' model postgres:16
      docker commit ${volume} -c 'ENV PG_MAJOR=17 PATH=${CONDA}/bin:/usr/bin' model postgres:17
      docker commit -c 'VOLUME /var/lib/postgresql' -c 'ENV PG_MAJOR=18 PGDATA=/var/lib/postgresql/18/docker PATH=${DATABASES}/bin:/usr/bin' model postgres:18
      docker commit -c 'ENTRYPOINT ["sh", "/mariadb.sh"]' -c 'CMD ["mariadbd"]' model mariadb:10
      docker commit -c 'CMD ["redis-server"]' model redis:7
      docker commit -c 'CMD ["${DATABASES}/bin/mongod", "--bind_ip_all", "--wiredTigerCacheSizeGB=0.25"]' model mongo:8
      docker commit -c 'CMD ["etcd", "--data-dir=/var/lib/registry", "--listen-client-urls=http://0.0.0.0:2379", "--advertise-client-urls=http://127.0.0.1:2379"]' model example/registry:1
      docker rm -v model`)
  }
  await Promise.all(hosts.map(setUp))
}

/** Points the applications' domains at a load balancer, for both the test's clients and `muster`. */
export function pointDnsTo(host: Host): void {
  Application.entrance = host
  writeFileSync(
    `${FILES}/hosts`,
    Object.keys(APPLICATIONS)
      .map(name => `${host.ip} ${name}.example.org\n`)
      .join(''),
  )
}

export class Application {
  /** The load balancer that the clients use. */
  static entrance: Host = HOSTS[1]
  /** How long the clients wait for a response. */
  static timeoutMs = 5_000
  readonly name: keyof typeof APPLICATIONS
  /** Describes each write that wasn't confirmed. */
  readonly failedWrites: string[] = []
  /** Set it to stop the clients. */
  isStopped = false
  #confirmed: { store: string; number: number; atMs: number }[] = []

  constructor(name: keyof typeof APPLICATIONS) {
    this.name = name
    for (const store of APPLICATIONS[name].stores) void this.#write(store)
  }

  async create(): Promise<void> {
    const { name } = this
    const { web, db, others } = { others: {}, ...APPLICATIONS[name] }
    const services = {
      web: { command: 'python3 orders.py', domains: `http://${name}.example.org`, ...web },
      db,
      ...others,
    }
    await sh(`git init -q ${folderOf(name)}; cp test/soak/orders.py ${folderOf(name)}`)
    writeFileSync(this.#file, JSON.stringify({ name, hosts: HOSTS.map(({ ip }) => ip), services }))
    await commit(name, 'first')
  }

  /** Changes the settings of the service that has the data, and the top-level keys of `muster.yaml`. */
  async edit(service: object, keys: object = {}): Promise<void> {
    const file = JSON.parse(readFileSync(this.#file, 'utf8'))
    Object.assign(file.services.db ?? file.services.web, service)
    writeFileSync(this.#file, JSON.stringify({ ...file, ...keys }))
    await commit(this.name, String(Date.now()))
  }

  /** Changes the settings of the `web` service. */
  editWeb(service: object): Promise<void> {
    return this.editService('web', service)
  }

  /** Changes the settings of a service, or adds the service. */
  async editService(name: string, service: object): Promise<void> {
    const file = JSON.parse(readFileSync(this.#file, 'utf8'))
    file.services[name] = { ...file.services[name], ...service }
    writeFileSync(this.#file, JSON.stringify(file))
    await commit(this.name, String(Date.now()))
  }

  /** Runs a `muster` command on the client machine, checks its exit status, and returns its output. */
  async type(command: string, wanted = 0): Promise<string> {
    const { status, output } = await runAccepting(wordsOf(command), words =>
      muster(this.name, ...words),
    )
    say(`${this.name}$ muster ${command}\n${output}`)
    assert.equal(status, wanted, 'another EXIT status')
    return output
  }

  /**
   * Runs a command, and injects `fault` once the command has printed `words`. The command must fail.
   */
  async interrupt(
    command: string,
    words: string,
    fault: (running: TestProcess) => unknown,
  ): Promise<void> {
    const running = new TestProcess(musterCommand(this.name, ...wordsOf(command, '--verbose')))
    await running.untilOutput(words)
    await fault(running)
    const status = await running.exited
    say(`${this.name}$ muster ${command}\n…${running.output.slice(running.output.indexOf(words))}`)
    assert.notEqual(status, 0, 'the fault has come too LATE')
  }

  /** Returns the application's volume, as `muster status` reports it. */
  async volume(): Promise<{ host: Host; copyMs?: number; verifiedMs?: number }> {
    const [volume] = JSON.parse(
      await Application.entrance.sh(`muster status ${this.name} -o json`),
    ).backups
    return { ...volume, host: HOSTS.find(({ ip }) => ip === volume.host) }
  }

  get stores(): readonly string[] {
    return APPLICATIONS[this.name].stores
  }

  /** Returns the rows that a store has now. */
  readRows(store: string): Promise<number[]> {
    return eventually(() => this.#ask('GET', store).then(JSON.parse), Array.isArray)
  }

  numbers(store: string, beforeMs = Infinity): number[] {
    return this.#confirmed.flatMap(row =>
      row.store === store && row.atMs < beforeMs ? row.number : [],
    )
  }

  /**
   * Waits until each store confirms one more row, and then checks that no confirmed row is missing.
   * @param restored the output of a restore. Rows written between the snapshot time that it names and
   * this call may be missing. Or the time at which the restored backup began
   */
  async check(restored?: string | number, stores: readonly string[] = this.stores): Promise<void> {
    const namedMs =
      typeof restored === 'string'
        ? Date.parse(/as it was at (.*? UTC)/.exec(restored)?.[1] ?? '')
        : (restored ?? Infinity)
    const before = this.#confirmed.length
    this.#confirmed = this.#confirmed.filter(({ atMs }) => atMs < namedMs)
    const excused = before - this.#confirmed.length
    assert(!restored || this.#confirmed.length > 0, 'NO row is older than the snapshot')
    for (const store of stores) {
      const count = this.numbers(store).length
      await until(() => this.numbers(store).length > count, `${store} takes NO rows`)
      const confirmed = this.numbers(store)
      const rows = new Set(await this.readRows(store))
      assert.deepEqual(
        confirmed.filter(number => !rows.has(number)),
        [],
        `rows of ${store} are LOST`,
      )
      say(
        `${store} has all ${confirmed.length} confirmed rows${restored ? `; ${excused} were after the named time` : ''}`,
      )
    }
  }

  get #file(): string {
    return `${folderOf(this.name)}/muster.yaml`
  }

  async #write(store: string): Promise<void> {
    for (let number = Date.now() % 1e9; !this.isStopped; number++) {
      await this.#ask('POST', `${store}/${number}`).then(
        () => this.#confirmed.push({ store, number, atMs: Date.now() }),
        failure => this.failedWrites.push(`row ${number} of ${store}: ${String(failure)}`),
      )
      await pause(100)
    }
  }

  async #ask(method: string, path: string): Promise<string> {
    const options = {
      method,
      headers: { host: `${this.name}.example.org` },
      signal: AbortSignal.timeout(Application.timeoutMs),
    }
    const sent = request(`http://${Application.entrance.ip}/${path}`, options).on(
      'error',
      () => undefined,
    )
    const [response] = (await once(sent.end(), 'response')) as [IncomingMessage]
    const body = await text(response)
    assert.equal(response.statusCode, 200, body)
    return body
  }
}

function wordsOf(command: string, ...ofDeploy: string[]): string[] {
  return [
    ...command.split(' '),
    ...(/^(deploy|rollback)/.test(command) ? ['--canary-time', '0'] : []),
    ...(/^(deploy|restore|rollback)/.test(command) ? ofDeploy : []),
  ]
}
