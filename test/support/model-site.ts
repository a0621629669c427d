/**
 * An in-memory model of hosts, for testing the planner. Each step changes the facts as it would on a
 * real host, and each step can be made to fail.
 */
import { createHash } from 'node:crypto'
import {
  type HostSpec,
  readApplication,
  withoutWithdrawnSecrets,
  withSecrets,
} from '../../src/application/index.ts'
import { assert } from '../../src/base/tools/index.ts'
import {
  executeIntent,
  type Intent,
  type Outcome,
  type Plan,
  createPlan,
  type Restore,
  type Step,
} from '../../src/deploy/index.ts'
import { type Facts, type HostFacts, labelsOf, type Source } from '../../src/deploy/plan/facts.ts'
import { listApplicationsToCopy } from '../../src/deploy/plan/neighbors.ts'
import { chooseHostsToProbe } from '../../src/deploy/plan/network.ts'
import { listFormerHosts } from '../../src/deploy/plan/former-hosts.ts'
import { findSecrets, mayReceiveSecret, type Request } from '../../src/deploy/plan/secrets.ts'
import { predictJoinedAgent } from '../../src/deploy/plan/setup.ts'
import { buildSite } from '../../src/deploy/plan/site.ts'
import type { RereadValue } from '../../src/replicas/migrations/index.ts'
import type { ReleaseUpload, StepOf, Switch, Transfer } from '../../src/deploy/plan/steps.ts'
import type { RequestFor } from '../../src/deploy/protocol/operations.ts'
import {
  type Agent,
  summarizeApplication,
  Survey,
  type System,
} from '../../src/deploy/protocol/survey.ts'
import {
  changesDatabaseRelease,
  computeEarlierDeploys,
} from '../../src/replicas/applications/application.ts'
import { readOldAndNextReleases } from '../../src/replicas/applications/release-set.ts'
import type { Snapshot } from '../../src/replicas/backups/schema.ts'
import { NO_VOLUMES, addDeployToVolumeTable } from '../../src/replicas/applications/volume-usage.ts'
import { toFullName } from '../../src/cluster/tags/tags.ts'
import { DATA_DIR, isBindMount, filterWritableMounts } from '../../src/host/volumes/index.ts'
import type {
  Deploy,
  Release,
  VolumeTable,
  WrittenFiles,
} from '../../src/replicas/applications/schema.ts'

const MUSTER = { version: '1.0.0', digest: 'own' }
export const WEB = { build: 'make', command: 'serve', domains: 'shop.example.org' }
export const DB = { image: 'postgres', port: 5432, volumes: ['data:/data'], engine: 'paused' }

/** A command that the operator runs. */
export interface ModelCommand
  extends Partial<Pick<Intent, 'kind' | 'skipped' | 'isForced' | 'accepted'>> {
  /**
   * The codes of the refusals that the operator accepts if they occur. If a refusal offers several
   * choices, the operator takes the first.
   */
  readonly accepts?: readonly string[]
  readonly imports?: Record<string, string>
  /** Top-level keys of `muster.yaml`. The default is `shop`, with the service `web`, on all hosts. */
  readonly file?: object
  readonly variables?: Record<string, string>
  readonly reread?: readonly RereadValue[]
  /** A single digit that identifies the commit and its code. Default: 1. */
  readonly version?: number
  readonly source?: Partial<Source>
  readonly to?: string
  readonly restore?: Partial<Restore>
  readonly isClean?: boolean
  readonly isFirst?: boolean
}

/**
 * - `fails`: the step has no effect.
 * - `times-out`: the step takes effect, but the response is lost.
 * - `reconnects`: the step succeeds, but each `muster receive` then exits, and deletes what it staged.
 */
export type Fault = 'fails' | 'times-out' | 'reconnects'

/** The state of one command, which lasts only as long as the command's connections. */
interface Session {
  readonly fresh: Facts['fresh']
  readonly built: string[]
  readonly receivers: Map<ModelHost, Receiver>
  intent: Intent
  facts?: Partial<Facts>
}

/** The state that one `muster receive` process keeps in memory. */
interface Receiver {
  /**
   * Maps each release to the latest deploy that had changed the volumes when the release was stored.
   */
  readonly stored: Map<string, number>
  readonly verified: string[]
  /** The staged contents of each volume, as entries for `ModelHost.volumes`. */
  readonly contents: Map<string, [string, number[]][]>
}

interface ModelApplication {
  /** The number of a completed deploy whose services must not run on this host. */
  fence?: number | undefined
  complete: Deploy[]
  stored: Map<string, Release>
  trees: string[]
  salt?: string | undefined
  databases?: string
  volumes: VolumeTable
  written: WrittenFiles[]
  backups: Agent['backups']
}

/** Returns the key of a volume in `ModelHost.volumes`. */
export function sourceOf(application: string, volume: string): string {
  if (volume === DATA_DIR) return `/var/lib/muster/apps/${application}/data`
  return isBindMount(volume) ? volume : toFullName(application, volume)
}

export class ModelHost {
  readonly label: string
  readonly system: System
  readonly applications = new Map<string, ModelApplication>()
  /** The numbered rows in each volume, keyed by the result of `sourceOf`. */
  readonly volumes = new Map<string, number[]>()
  /** The `lostAfterDeploy` of each volume's record, keyed by the result of `sourceOf`. */
  readonly lostAfterDeploy = new Map<string, number>()
  muster: Survey | undefined
  isDown = false
  /** True if the host is still reachable over SSH while a restore skips it. */
  answersRestore = false
  /** Values that the host reports instead of its real state. */
  lie: Partial<Agent> = {}

  constructor(label: string, ip: string) {
    this.label = label
    this.system = {
      name: 'debian 12',
      hostname: label,
      cpu: 'amd64',
      ips: [ip],
      freeKib: 2 ** 24,
      node: '',
      has: ['systemd', 'wireguard'],
      programs: [],
      packages: [],
      listeners: [],
      languages: {},
    }
  }

  get survey(): Survey {
    assert(this.muster, `${this.label} has no Muster`)
    return this.muster
  }

  get agent(): Agent {
    assert(this.survey.agent, `${this.label} has no agent`)
    return this.survey.agent
  }

  application(name: string): ModelApplication {
    const own = this.applications.get(name) ?? {
      complete: [],
      stored: new Map(),
      trees: [],
      volumes: NO_VOLUMES,
      written: [],
      backups: { snapshots: [] },
    }
    this.applications.set(name, own)
    return own
  }

  /** Returns the running release, including its databases. */
  running(name: string): Release | undefined {
    const { complete, stored, databases } = this.application(name)
    return (
      complete[0] &&
      readOldAndNextReleases(
        { complete: complete[0].release, databases },
        id => stored.get(id) as Release,
      ).old
    )
  }
}

export class ModelSite {
  readonly hosts: ModelHost[]
  /** The steps that have run. */
  readonly ran: Step[] = []
  /** The facts that don't come from the hosts' agents: DNS, Git, and the facts for a restore. */
  others: Pick<Facts, 'dns' | 'runningCommit'> & Partial<Facts> = {
    dns: {},
    runningCommit: 'included',
  }
  /** The rows in each snapshot, by its ID. */
  readonly snapshotRows = new Map<string, number[]>()
  /** The number of steps that can still run before the operator's machine dies. */
  stepsLeft = Number.POSITIVE_INFINITY
  /**
   * Called before each step. It can return a fault, and can also change the hosts, for example by
   * writing rows or powering a host off.
   */
  beforeStep: (step: Step) => Fault | void = () => {}
  /** Each host that has ever joined, by its name. */
  readonly #members = new Map<string, Agent>()
  #count = 0

  /** @param networks The network of each host. The hosts are named a, b, c and so on. */
  constructor(...networks: ('lan' | 'public')[]) {
    this.hosts = networks.map(
      (network, index) =>
        new ModelHost(
          'abcdefgh'.charAt(index),
          `${network === 'lan' ? '10.0.5' : '203.0.113'}.${index + 1}`,
        ),
    )
  }

  host(label: string): ModelHost {
    const found = this.hosts.find(host => host.label === label)
    assert(found, `there is no host ${label}`)
    return found
  }

  reinstall(label: string, ip = this.host(label).system.ips[0] ?? ''): ModelHost {
    return (this.hosts[this.hosts.indexOf(this.host(label))] = new ModelHost(label, ip))
  }

  clone(): ModelSite {
    const copy = new ModelSite()
    const [hosts, members] = structuredClone([this.hosts, this.#members] as const)
    copy.hosts.push(...hosts.map(host => Object.assign(new ModelHost('', ''), host)))
    for (const [name, agent] of members) copy.#members.set(name, agent)
    for (const [id, rows] of this.snapshotRows) copy.snapshotRows.set(id, rows)
    copy.#count = this.#count
    return copy
  }

  /** Returns the plan of a dry run. */
  plan(command: ModelCommand = {}, done: readonly Step[] = []): Plan {
    const intent = this.#intentOf(this.withTokens(command))
    return createPlan(intent, this.#factsOf(this.#sessionFor(intent)), done)
  }

  /** Replaces `accepts` with the current consent tokens for those refusals. */
  withTokens({ accepts = [], ...command }: ModelCommand): ModelCommand {
    if (accepts.length === 0) return command
    const tokens = this.plan(command).refusals.flatMap(refusal => {
      if (!accepts.includes(refusal.code)) return []
      return 'choices' in refusal
        ? (refusal.choices[0]?.token ?? [])
        : 'token' in refusal
          ? refusal.token
          : []
    })
    const accepted = [...(command.accepted ?? []), ...tokens]
    return tokens.length === 0 ? command : this.withTokens({ ...command, accepts, accepted })
  }

  async run(command: ModelCommand = {}): Promise<Outcome> {
    const session = this.#sessionFor(this.#intentOf(this.withTokens(command)))
    const { outcome } = await executeIntent(session.intent, {
      observe: async intent => (session.facts = this.#factsOf(Object.assign(session, { intent }))),
      run: async steps => steps.map(step => this.#runStep(step, session))[0],
      note() {},
      ignoreInterrupt() {},
    })
    return outcome
  }

  /** Takes a snapshot of a volume on its host, copies it to the backup host, and returns its ID. */
  backUp(label: string, name: string, volume: string): string {
    const host = this.host(label)
    const { copyHost } = host.application(name).backups.settings ?? {}
    const holders = this.hosts.filter(
      each => each === host || (each.label === copyHost && !each.isDown),
    )
    const { generation = 0 } =
      host.application(name).volumes.volumes.find(each => each.name === volume) ?? {}
    return this.#takeSnapshot(host, name, { volume, generation }, holders)
  }

  #takeSnapshot(
    host: ModelHost,
    name: string,
    fields: Pick<Snapshot, 'volume' | 'generation' | 'reason'>,
    holders = [host],
  ): string {
    const id = this.#fresh().salt
    const atMs = this.#count
    const times = { sequence: atMs, atMs, untilMs: atMs, storedMs: atMs }
    const snapshot = { ...fields, ...times, id, ip: host.agent.ip, method: 'files', bytes: 1 } as const
    this.snapshotRows.set(id, [...(host.volumes.get(sourceOf(name, fields.volume)) ?? [])])
    for (const holder of holders) holder.application(name).backups.snapshots.unshift(snapshot)
    return id
  }

  #sessionFor(intent: Intent): Session {
    return { intent, fresh: this.#fresh(), built: [], receivers: new Map() }
  }

  #runStep(step: Step, session: Session): Outcome | undefined {
    if (this.stepsLeft-- <= 0) throw new Error('the client has died')
    const fault = this.beforeStep(step)
    if (fault === 'fails' && (step.kind === 'switch' || step.kind === 'stage-stopped')) return 'failed'
    if (fault === 'fails') throw new Error(`${step.kind} has failed`)
    this.#apply(step, session)
    this.ran.push(step)
    if (fault !== undefined) session.receivers.clear()
    if (fault === 'times-out' && step.kind !== 'switch') throw new Error(`${step.kind} has timed out`)
    if (step.kind !== 'switch') return undefined
    return fault === 'times-out' ? 'unknown' : 'complete'
  }

  #fresh(): Facts['fresh'] {
    const key = createHash('sha256')
      .update(String(this.#count++))
      .digest()
    return {
      salt: key.toString('hex'),
      balancerKey: key.toString('base64'),
      backupSeed: key.toString('hex'),
      clusterKey: key.toString('base64'),
    }
  }

  #intentOf({
    file,
    variables = {},
    version = 1,
    source: given,
    to,
    restore,
    isClean = false,
    isFirst = false,
    ...options
  }: ModelCommand): Intent {
    const text = JSON.stringify({
      name: 'shop',
      hosts: labelsOf(this.hosts),
      services: { web: WEB },
      ...file,
    })
    const read = withSecrets(readApplication([{ path: 'muster.yaml', text }], {}), variables, String)
    const source = {
      commit: `c${version}`,
      subject: '',
      digest: String(version).repeat(32),
      secretDigests: {},
      files: [],
      uncommitted: [],
      lfsPointers: [],
      hooks: [],
      declarations: [],
      ...given,
    }
    const defaults = {
      user: 'ada',
      skipped: [],
      isForced: false,
      accepted: [],
    }
    return {
      kind: 'deploy',
      ...defaults,
      ...read,
      source,
      to,
      isClean,
      isFirst,
      ...(restore && { kind: 'restore', volumes: [], snapshots: [], ...restore }),
      ...options,
    } as Intent
  }

  #factsOf({ intent, fresh, built, receivers, facts: { former = [] } = {} }: Session): Facts {
    const wanted = intent.application.hosts.filter(
      ({ destination }) => !intent.skipped.includes(destination),
    )
    const down = wanted.filter(({ destination }) => this.host(destination).isDown)
    const survey = (spec: HostSpec) => {
      const host = this.host(spec.destination)
      const { label, system, muster } = host
      const agent = this.reportOf(label, intent.application.name, receivers.get(host))
      // Parsing with the schema also ensures that none of the planner's placeholders passes for a fact.
      const network = muster && Survey.shape.network.parse(muster.network)
      return {
        ...spec,
        label,
        system,
        muster: muster && network && { ...muster, network, agent },
        publicIps: system.ips,
      }
    }
    const hosts = wanted.filter(spec => !down.includes(spec)).map(survey)
    const failures = down.map(({ destination: host }) => ({
      host,
      problem: 'timed out',
      isInvalid: false,
    }))
    const facts = {
      hosts,
      failures,
      former,
      muster: MUSTER,
      fresh,
      built,
      ways: {},
      neighbors: {},
      skipped: intent.kind === 'restore' ? this.#askSkipped(intent) : undefined,
      ...this.others,
    }
    const site = buildSite(intent, facts)
    const { from, to } = chooseHostsToProbe(site)
    const dialed = to.filter(({ muster }) => muster && from?.muster)
    const byHost = <T>(some: readonly HostFacts[], read: (host: HostFacts) => T) =>
      Object.fromEntries(some.map(host => [host.label, read(host)]))
    return structuredClone({
      ...facts,
      former: listFormerHosts(site).map(each =>
        this.hosts.some(({ label, isDown }) => label === each.label && !isDown)
          ? { ...each, found: survey({ destination: each.label }) }
          : { ...each, problem: 'timed out' },
      ),
      ways: byHost(dialed, ({ system }) => ({
        ip: system.ips[0] ?? '',
        from: from?.system.ips[0] ?? '',
      })),
      neighbors: Object.fromEntries(
        listApplicationsToCopy(site).map(name => [
          name,
          byHost(hosts, ({ label }) => this.reportOf(label, name)),
        ]),
      ),
    })
  }

  #askSkipped({ skipped, application: { name } }: Intent): Facts['skipped'] {
    const reached = this.hosts.filter(
      ({ label, isDown, answersRestore }) => skipped.includes(label) && answersRestore && !isDown,
    )
    const volumesOn = (host: ModelHost) => {
      const { volumes, deploy } = host.application(name).volumes
      return volumes.filter(
        each => each.deploy === deploy && host.volumes.get(sourceOf(name, each.name))?.length,
      )
    }
    return Object.fromEntries(reached.map(host => [host.label, volumesOn(host)]))
  }

  reportOf(label: string, name: string, receiver?: Receiver): Agent | undefined {
    const host = this.host(label)
    if (host.muster?.agent === undefined) return undefined
    const { complete, stored, databases, fence, ...others } = host.application(name)
    const found = others.volumes.volumes.map(volume => {
      const source = sourceOf(name, volume.name)
      const rows = host.volumes.get(source)
      const state = { hasFiles: !!rows?.length, isLost: rows === undefined, lacksBytes: 0 }
      return [volume.name, { ...state, lostAfterDeploy: host.lostAfterDeploy.get(source) }]
    })
    const [inCluster] = this.hosts
      .flatMap(each => each.application(name).complete)
      .sort((a, b) => b.number - a.number)
    const isAlive = (agent: Agent) =>
      this.hosts.some(({ muster, isDown }) => muster?.agent === agent && !isDown)
    return {
      ...host.agent,
      ...others,
      wallMs: (this.#count + 1) * 10_000,
      stored: [...(receiver?.stored ?? [])].flatMap(([id, deploy]) =>
        deploy === others.volumes.deploy ? id : [],
      ),
      staged: receiver?.verified ?? [],
      running: host.running(name),
      databaseRelease: stored.get(databases ?? ''),
      found: Object.fromEntries(found),
      otherVolumes: [...host.applications].flatMap(([application, { volumes }]) =>
        volumes.volumes.length > 0
          ? {
              ...volumes,
              volumes: volumes.volumes.filter(({ deploy }) => deploy === volumes.deploy),
              application,
              isRemoved: !host.running(application)?.origin,
            }
          : [],
      ),
      application: {
        name,
        complete,
        offers: [],
        inCluster,
        isOutdated: complete[0]?.number !== inCluster?.number,
        ...(fence !== undefined && fence === complete[0]?.number && { isFenced: true }),
      },
      releases: complete.map(({ release }) => stored.get(release) ?? null),
      applications: [...host.applications].flatMap(([other, own]) => {
        const release = own.stored.get(own.complete[0]?.release ?? '')
        return release?.origin ? summarizeApplication(other, release) : []
      }),
      withApplication: [...this.#members].flatMap(([node, agent]) =>
        this.hosts.some(each => each.muster?.agent === agent && each.application(name).complete[0])
          ? node
          : [],
      ),
      members: [...this.#members].map(([node, agent]) => ({
        ip: agent.ip,
        isBalancer: agent.isBalancer,
        name: node,
        status: isAlive(agent) ? 'alive' : 'failed',
      })),
      ...host.lie,
    }
  }

  #apply(step: Step, session: Session): void {
    const { built, intent } = session
    const { name } = intent.application
    const newTree = (prefix: string) => `${prefix}.${this.#fresh().salt.slice(0, 32)}`
    if (step.kind === 'build-image') return void built.push(newTree(step.input.prefix))
    if (step.kind === 'stage' || step.kind === 'stage-stopped') return this.#stage(step, session)
    if (step.kind === 'stop' || step.kind === 'swap' || step.kind === 'switch')
      return this.#switch(step, session)
    if (step.kind === 'forget-members') return step.nodes.forEach(node => this.#members.delete(node))
    if (step.kind === 'new-key')
      return step.hosts.forEach(label => (this.#reach(label).agent.clusterKey = step.input))
    const host = this.#reach(step.host)
    switch (step.kind) {
      case 'install':
        host.system.packages.push(...step.packages)
        host.system.programs.push(
          'muster',
          ...step.packages.map(each => each.replace(/\.io$|ables$/, '')),
        )
        host.system.muster = { version: MUSTER.version, isBroken: false }
        return void (host.muster = {
          network: { ips: host.system.ips, routes: [] },
          ...host.muster,
          ...MUSTER,
        })
      case 'tunnel-key':
        return void (host.survey.network.tunnelKey = {
          publicKey: this.#fresh().balancerKey,
          port: 51_820,
        })
      case 'withdraw': {
        const { stored, complete } = host.application(name)
        for (const [id, release] of stored) {
          const isRunning = id === complete[0]?.release
          stored.set(
            id,
            withoutWithdrawnSecrets(release, isRunning ? { ...step.input, services: [] } : step.input),
          )
        }
        if (step.input.everything) host.application(name).trees = []
        return
      }
      case 'second-copy':
        return void this.backUp(step.host, name, step.volume)
      case 'retire':
        Object.assign(host.application(name), {
          complete: [],
          stored: new Map(),
          trees: [],
          databases: undefined,
        })
        if (!step.stopsAgent) return
        host.system.has.splice(host.system.has.indexOf('configuration'), 1)
        return void (host.muster = { ...MUSTER, network: { ips: host.system.ips, routes: [] } })
      case 'drop-peers':
      case 'tunnel':
        return void (host.survey.network.tunnel = step.input)
      case 'renew-join':
        return void (host.agent.joinList = step.input.join.map(address => address.replace(/:.*/, '')))
      case 'promote':
        this.#send(session, step.host, 'promote', step.input)
        return void Object.assign(host.agent, { isBalancer: true, balancerKey: step.input.balancerKey })
      case 'public-ips':
        return void Object.assign(host.agent, { publicIps: step.input })
      case 'demote':
        return void Object.assign(host.agent, { isBalancer: false, balancerKey: undefined })
      case 'first-balancer':
      case 'join':
        this.#send(session, step.host, 'init', step.input)
        return this.#join(host, step.input)
      case 'copy':
        assert(step.input, 'the copy has no input')
        for (const secret of findSecrets('store', step.input.delivery))
          assert(
            mayReceiveSecret(
              buildSite(intent, session.facts as Facts),
              step.host,
              secret,
              step.application,
            ),
            `${step.host} gets the secrets of ${secret}`,
          )
        this.#store(step.host, step.application, step.input.delivery, [])
        return step.input.offer && this.#complete(step.host, step.application, step.input.offer)
      case 'take-site':
        assert(!/\.0+$/.test(step.input.code), 'the site comes before its build')
        built.push(newTree(step.input.prefix))
        return void host.application(name).trees.push(...built.slice(-1))
      case 'build':
        this.#send(session, step.host, 'build', step.input.build)
        built.push(newTree(step.input.build.prefix))
        host.application(name).salt = step.input.build.salt
        return void host.application(name).trees.push(...built.slice(-1))
      case 'revoke':
        return void (host.application(name).backups.settings = step.input)
      case 'backups': {
        const { backups } = host.application(name)
        const { settings, keepsOffsite } = step.input
        const { offsite } = (keepsOffsite ? backups.settings : settings) ?? {}
        this.#send(session, step.host, 'setBackups', { settings, checks: step.checks })
        backups.settings = JSON.parse(JSON.stringify({ ...settings, offsite }))
        return void (backups.password = settings.password)
      }
      case 'store':
        return this.#deliver(session, step.host, step.input)
    }
  }

  #reach(label: string): ModelHost {
    const host = this.host(label)
    if (host.isDown) throw new Error(`${label} does not answer`)
    return host
  }

  #receiverOn({ receivers }: Session, label: string): Receiver {
    const host = this.#reach(label)
    const receiver = receivers.get(host) ?? { stored: new Map(), verified: [], contents: new Map() }
    receivers.set(host, receiver)
    return receiver
  }

  /**
   * Refuses the same secrets as `callHost`, so that every test also checks that the planner only sends
   * secrets to hosts that may receive them.
   */
  #send({ intent, facts }: Session, label: string, ...request: Request): void {
    const site = buildSite(intent, facts as Facts)
    for (const secret of findSecrets(...request))
      assert(mayReceiveSecret(site, label, secret), `${label} gets the secrets of ${secret}`)
  }

  #deliver(session: Session, label: string, delivery: ReleaseUpload): void {
    const { name } = session.intent.application
    const { trees = [], standbyTrees = [] } = delivery.release
    for (const tree of [...trees, ...standbyTrees])
      this.#send(session, label, 'beginTree', { tree, payload: Buffer.alloc(0) })
    this.#send(session, label, 'store', delivery)
    this.#store(label, name, delivery, session.built)
    const { deploy } = this.host(label).application(name).volumes
    this.#receiverOn(session, label).stored.set(delivery.id, deploy)
  }

  #stage(step: StepOf<'stage' | 'stage-stopped'>, session: Session): void {
    const { name } = session.intent.application
    for (const label of step.kind === 'stage' ? step.fences : []) {
      const own = this.#reach(label).application(name)
      own.fence = own.complete[0]?.number
    }
    for (const transfer of step.kind === 'stage' ? step.input.early : step.transfers) {
      this.#send(session, transfer.to, 'beginWrite', { volume: transfer.volume, format: 'tar' })
      this.#receiverOn(session, transfer.to).contents.set(transfer.volume, this.#read(name, transfer))
    }
    for (const { to } of step.transfers) this.#receiverOn(session, to).verified.push(step.input.id)
  }

  /** Returns the rows that a transfer's source currently contains. */
  #read(name: string, { volume, to, source }: Transfer): [string, number[]][] {
    const key = sourceOf(name, volume)
    if (source.kind === 'archive') return [[key, []]]
    if (source.kind === 'snapshot') return [[key, [...(this.snapshotRows.get(source.id) ?? [])]]]
    const { volumes } = this.#reach('from' in source ? source.from : to)
    return structuredClone([...volumes].filter(([other]) => other.split(' ')[0] === key))
  }

  #switch(step: StepOf<'stop' | 'swap' | 'switch'>, session: Session): void {
    const { name } = session.intent.application
    for (const label of step.input.behind)
      this.#receiverOn(session, label).stored.delete(step.input.offer.release)
    if (step.kind !== 'switch')
      for (const each of step.input.deliveries) this.#deliver(session, each.host, each)
    if (step.kind === 'swap') this.#commit(step, session)
    for (const label of step.input.behind) {
      const own = this.host(label).application(name)
      const { written } = own
      this.#complete(label, name, step.input.offer)
      // Files that are being moved into a volume stay where they are until the swap.
      if (step.kind === 'stop' && step.moving.includes(label)) own.written = written
    }
  }

  #commit({ transfers, input }: StepOf<'swap'>, session: Session): void {
    const { name } = session.intent.application
    const commits = transfers.map(transfer => {
      const host = this.host(transfer.to)
      const contents = this.#receiverOn(session, transfer.to).contents.get(transfer.volume)
      if (host.application(name).complete[0]?.number !== input.stop)
        throw new Error('another deploy has come in between')
      if (contents === undefined) throw new Error(`the new contents of ${transfer.volume} are gone`)
      return { ...transfer, host, contents }
    })
    for (const { host, volume, replacedGeneration: generation, contents } of commits) {
      const key = sourceOf(name, volume)
      if (host.volumes.get(key)?.length)
        this.#takeSnapshot(host, name, { volume, generation, reason: 'replaced' })
      for (const other of host.volumes.keys())
        if (other.split(' ')[0] === key) host.volumes.delete(other)
      for (const [other, rows] of contents) host.volumes.set(other, rows)
    }
    for (const { verified, contents } of session.receivers.values()) {
      verified.length = 0
      contents.clear()
    }
  }

  #join(
    host: ModelHost,
    { name, bind, balancer, join: peers, key, balancerKey }: RequestFor<'init'>,
  ): void {
    assert(host.survey.agent === undefined, `${host.label} joins twice`)
    host.system.has.push('configuration')
    host.survey.agent = {
      ...predictJoinedAgent('', name, bind ?? host.system.ips[0]),
      isBalancer: balancer,
      clusterKey: key ?? this.#fresh().balancerKey,
      balancerKey: balancer ? (balancerKey ?? this.#fresh().balancerKey) : undefined,
      joinList: peers.map(address => address.replace(/:.*/, '')),
      wallMs: 1_000,
    }
    this.#members.set(name, host.agent)
  }

  #store(
    label: string,
    name: string,
    { id, release, salt, acceptsLoss = [] }: ReleaseUpload,
    built: readonly string[],
  ): void {
    const own = this.#reach(label).application(name)
    const known = [...built, ...this.hosts.flatMap(host => host.application(name).trees)]
    const { trees = [] } = release
    assert(
      trees.every(tree => known.includes(tree) || tree.split('.').length === 2),
      'a tree is not built',
    )
    own.trees.push(...trees, ...(release.standbyTrees ?? []))
    own.stored.set(id, JSON.parse(JSON.stringify(release)))
    own.salt = salt ?? own.salt
    const { volumes, lostAfterDeploy } = this.host(label)
    for (const { mounts } of Object.values(release.settings.services))
      for (const { volume } of filterWritableMounts(mounts)) {
        const source = sourceOf(name, volume)
        const hasHad = own.volumes.volumes.some(each => each.name === volume && each.host === label)
        // A lost volume isn't created again unless the operator has accepted the loss.
        if (volumes.has(source) || (hasHad && !acceptsLoss.includes(volume))) continue
        volumes.set(source, [])
        if (hasHad) lostAfterDeploy.set(source, own.volumes.deploy)
      }
  }

  #complete(label: string, name: string, offer: Switch['offer']): void {
    const host = this.host(label)
    const own = host.application(name)
    const deploy = { ...offer, atMs: 0 }
    const release = own.stored.get(offer.release)
    assert(release, `${label} lacks the release`)
    own.complete = [deploy, ...computeEarlierDeploys(deploy, own.complete)]
    if (changesDatabaseRelease(deploy, own)) own.databases = offer.databases ?? offer.release
    own.volumes = addDeployToVolumeTable(own.volumes, offer.number, release)
    own.written = []
  }
}
