/** The laptop's half of a deploy. It changes nothing that runs: it only brings the release, and starts the agents' job. */
import { createHmac, randomBytes } from 'node:crypto'
import { join } from 'node:path'
import {
  formatBytes,
  isLoopback,
  isPrivate,
  JobQueue,
  joinNames,
  messageOf,
  shell,
} from '../../base/tools/index.ts'
import {
  buildPlanFor,
  CODE,
  imageOf,
  isContainer,
  labelOf,
  type PlacedHost,
  releaseFor,
} from '../../config/application.ts'
import { mkdtempSync } from 'node:fs'
import { fullNameOf } from '../../cluster/tags/tags.ts'
import { EMPTY_RELEASE, type Release, userOf } from '../../replicas/applications/schema.ts'
import { UsageError } from '../output/usage-error.ts'
import {
  type Agent,
  type FoundHost,
  type HostWork,
  install,
  missingPackages,
  needsMuster,
  onEach,
  problemsOf,
  clusterProblemOf,
  setUp,
  survey,
} from './hosts.ts'
import { fileOptionOf } from './files.ts'
import type { Session } from './session.ts'
import { buildImage, type Source } from './source.ts'

/** A host whose agent runs. */
export interface Member extends FoundHost {
  readonly agent: Agent
}

/** The release that all hosts should run. */
export interface Target {
  readonly id: string
  readonly commit: string | undefined
  /** Returns a host's part. It is undefined for a rollback, because the hosts have theirs. */
  readonly releaseOf?: (host: Member) => Release
  /** Sends and builds what a host lacks. */
  readonly bring?: (host: Member) => Promise<void>
}

const UPLOADS_AT_ONCE = 4

/** Knows the hosts of one deploy, and brings them what they lack. */
export class ApplicationHosts {
  readonly #work: HostWork
  readonly #skipped: readonly string[]
  #found: readonly FoundHost[]

  private constructor(found: readonly FoundHost[], skipped: readonly string[], work: HostWork) {
    this.#found = found
    this.#skipped = skipped
    this.#work = work
  }

  /** Asks all hosts that are not skipped. Changes nothing. @throws an error with the problems of all hosts */
  static async find(
    session: Session,
    skipped: readonly string[],
    work: HostWork,
  ): Promise<ApplicationHosts> {
    const wanted = work.application.hosts.filter(({ destination }) => !skipped.includes(destination))
    if (wanted.length === 0) throw new UsageError('--skip leaves no host')
    const connections = await session.connectAll(wanted.map(({ destination }) => destination))
    const labeled = wanted.map(host => ({ ...host, label: labelOf(host.destination) }))
    const found = await onEach(labeled, async host => {
      const connection = connections.get(host.destination)
      if (connection !== undefined && !(connection instanceof Error))
        return await survey(host, connection, work)
      const hasOthers = [...connections.values()].some(other => !(other instanceof Error))
      throw new Error(
        `${connection?.message}${hasOthers ? shell`\nTo go on without it, add --skip ${host.label}` : ''}`,
      )
    })
    const hosts = new ApplicationHosts(found, skipped, work)
    await onEach(found, async host => {
      const problems = problemsOf(host, hosts.isBalancer(host), work.application)
      if (problems.length > 0) throw new Error(problems.join('\n'))
    })
    const problem = clusterProblemOf(found)
    if (problem !== undefined) throw new Error(problem)
    return hosts
  }

  get found(): readonly FoundHost[] {
    return this.#found
  }

  get members(): Member[] {
    return this.#found.flatMap(host =>
      host.muster?.agent ? { ...host, agent: host.muster.agent } : [],
    )
  }

  /** A host that is a balancer always gets the pools. Otherwise it would answer the application's requests with errors. */
  isBalancer({ destination, muster }: FoundHost): boolean {
    const { balancers, hosts } = this.#work.application
    if (muster?.agent?.isBalancer === true || balancers?.includes(destination) === true) return true
    const hasOne = this.members.some(({ agent }) => agent.members.some(member => member.isBalancer))
    return balancers === undefined && !hasOne && destination === hosts[0]?.destination
  }

  async refresh(): Promise<void> {
    this.#found = await onEach(this.#found, host => survey(host, host.connection, this.#work))
  }

  /** Installs Muster and the packages, and makes each new host a member. Running agents are upgraded one by one. */
  async setUp(): Promise<void> {
    const { application } = this.#work
    const packagesOf = (host: FoundHost) => missingPackages(host, this.isBalancer(host), application)
    const lacking = this.#found.filter(host => needsMuster(host) || packagesOf(host).length > 0)
    const isNew = ({ muster }: FoundHost) => muster?.agent === undefined
    if (this.#skipped.length > 0 && this.#found.every(isNew))
      throw new Error('no cluster is founded while a host is skipped, because that host may be in one')
    const upgrades = new JobQueue()
    await onEach(lacking, host => {
      const work = () => install(host, packagesOf(host), this.#work)
      return isNew(host) || !needsMuster(host) ? work() : upgrades.run(work)
    })
    if (lacking.length > 0) await this.refresh()
    const taken = new Set(this.members.flatMap(({ agent }) => agent.members.map(({ name }) => name)))
    // The first balancer makes the keys, so it comes before all others.
    for (let fresh = this.#found.filter(isNew); fresh.length > 0; fresh = this.#found.filter(isNew)) {
      const { members } = this
      const first = members.some(({ agent }) => agent.isBalancer)
        ? undefined
        : fresh.find(host => this.isBalancer(host))
      await onEach(first === undefined ? fresh : [first], host =>
        setUp(host, this.isBalancer(host), members, taken, this.#work),
      )
      await this.refresh()
    }
  }

  /** Returns what an operator should know about the hosts. */
  notes(): string[] {
    const { members } = this
    const own = members.map(({ agent }) => agent.node)
    const strangers = (members[0]?.agent.members ?? []).filter(
      ({ name, status, isBalancer }) => isBalancer && status === 'alive' && !own.includes(name),
    )
    const open = members.filter(({ agent }) => !isPrivate(agent.ip) && !isLoopback(agent.ip))
    const inFile = this.#placed().flatMap(({ ip }) => ip ?? [])
    const dropped = this.#allowedBefore().filter(
      ip => !inFile.includes(ip) && this.#skipped.length === 0,
    )
    return [
      strangers.length > 0 &&
        `${joinNames(strangers.map(({ name }) => name))} is a balancer of this cluster, but gets no routes, because it is skipped or not in "hosts"`,
      members.length > 1 &&
        open.length > 0 &&
        `balancers reach ${joinNames(open.map(({ label }) => label))} at a public address, in plain HTTP. Whoever is on that way can read the requests. Give the hosts a private network or WireGuard, and its addresses as cluster.bind`,
      this.#skipped.length > 0 &&
        `when ${joinNames(this.#skipped.map(labelOf))} is back, repeat this command without --skip`,
      dropped.length > 0 &&
        `${joinNames(dropped)} is no longer in the file, and gets no more requests. If that host still runs, so do its servers: run muster leave there. If it has other applications, keep it in "hosts", and leave it out of the hosts of each service`,
    ].filter(note => note !== false)
  }

  /** Makes the release from the application's file and its code. It sends nothing yet. @throws UsageError */
  targetOf(source: Source): Target {
    const { application, folder, terminal, signal } = this.#work
    this.#refuseUndone(source.commit)
    const salt = this.#salt()
    const hash = (value: unknown) =>
      createHmac('sha256', salt).update(JSON.stringify(value)).digest('hex').slice(0, 12)
    // A command can put its variables into what it builds. A Dockerfile gets none.
    const recipes = application.services.flatMap(({ name, build, assets, settings }) =>
      (build ?? assets) === undefined
        ? []
        : [[name, build, assets, typeof build === 'string' && [settings['env'], settings['cwd']]]],
    )
    const build = hash([source.digest, application.packages, recipes, this.#placementOfBuilds()])
    const placed = this.#placed()
    const placeOf = ({ destination }: Member) =>
      placed.find(host => host.destination === destination) as PlacedHost
    const releaseOf = (host: Member) => releaseFor(application, placeOf(host), placed, build)
    const id = hash([
      build,
      application.services,
      application.sections,
      placed.map(({ ip }) => ip ?? '').sort(),
    ])
    const [uploads, builder] = [new JobQueue(UPLOADS_AT_ONCE), new JobQueue()]
    const images = new Map<string, Promise<void>>()
    const sendAndBuild = async (host: Member) => {
      const { connection, label, facts } = host
      const plan = buildPlanFor(application, placeOf(host), build)
      const own = application.services.filter(({ hosts }) => hosts.includes(host.destination))
      const needsCode = !own.every(isContainer) || JSON.stringify(releaseOf(host)).includes(`/${CODE}`)
      const parts = new Map<string, string>(needsCode ? [['code', source.folder]] : [])
      for (const image of own.flatMap(service => imageOf(application, service, build) ?? [])) {
        const place = {
          source,
          platform: `linux/${facts['cpu']}`,
          folder: join(folder, `${facts['cpu']}-${image.builtAs}`),
        }
        const make = async () => {
          await buildImage(image, place, { signal, onLine: line => terminal.progress(line) })
          terminal.say(`built the image of ${image.builtAs} for ${place.platform}`)
        }
        if (!images.has(place.folder)) images.set(place.folder, builder.run(make))
        await images.get(place.folder)
        parts.set(`images/${image.builtAs}`, place.folder)
      }
      const { sent, previous } = await connection.stage(
        application.name,
        'prepare',
        { build, salt },
        { signal },
      )
      let bytes = 0
      for (const [part, from] of parts) {
        terminal.progress(`sending ${part}`, label)
        bytes += await uploads.run(() =>
          connection.send(from, `${sent}/${part}`, previous && `${previous}/${part}`, signal),
        )
      }
      terminal.say(`sent ${formatBytes(bytes)}`, label)
      const startMs = performance.now()
      await connection.stage(
        application.name,
        'build',
        { build, plan },
        { signal, onLine: line => terminal.progress(line, label) },
      )
      if (plan.commands.length > 0)
        terminal.say(`built in ${((performance.now() - startMs) / 1_000).toFixed(1)} s`, label)
    }
    const bring = async (host: Member) => {
      if (!host.agent.builds.includes(build)) await sendAndBuild(host)
      await this.#addRunningAssets(host, build, placeOf)
    }
    return { id, commit: source.commit, releaseOf, bring }
  }

  /** Copies the running release's assets to a host that lacks them. Old pages can ask that host for their scripts. */
  async #addRunningAssets(host: Member, build: string, placeOf: (host: Member) => PlacedHost) {
    const { application, folder, terminal, signal } = this.#work
    const numberOf = ({ agent }: Member) => agent.application.complete[0]?.number ?? 0
    const newest = Math.max(...this.members.map(numberOf))
    for (const [name, { served }] of Object.entries(
      buildPlanFor(application, placeOf(host), build).assets,
    )) {
      const runs = (member: Member) =>
        numberOf(member) === newest &&
        member.agent.release?.settings.services[fullNameOf(application.name, name)] !== undefined
      const other = runs(host) ? undefined : this.members.find(runs)
      const theirs =
        other &&
        buildPlanFor(application, placeOf(other), other.agent.release?.build ?? '').assets[name]
      if (other === undefined || theirs === undefined) continue
      const how = {
        user: userOf(application.name),
        through: mkdtempSync(join(folder, 'assets-')),
        signal,
      }
      await other.connection.addFiles(theirs.served, [host.connection, served], how).catch(failure => {
        signal.throwIfAborted()
        terminal.say(
          `warning: the assets of the running release are missing here: ${messageOf(failure)}`,
          host.label,
        )
      })
    }
  }

  /** Returns a release without services and pools. */
  emptyTarget(): Target {
    const release = { databases: [], settings: { services: {} } }
    return { id: EMPTY_RELEASE, commit: undefined, releaseOf: () => release }
  }

  /**
   * Finds an earlier complete release.
   * @param wanted the beginning of its id or its commit. Default: the release before the active one
   * @throws UsageError if not all hosts have it
   */
  earlierTarget(wanted: string | undefined): Target {
    const known = this.#deploys().filter((deploy, index) => index > 0 || wanted !== undefined)
    const found = known.find(
      ({ release, commit }) =>
        wanted === undefined || release.startsWith(wanted) || commit?.startsWith(wanted),
    )
    const list = known
      .map(({ release, commit }) => `${release} (commit ${commit ?? 'none'})`)
      .join(', ')
    if (found === undefined)
      throw new UsageError(
        known.length === 0
          ? 'there is no earlier release'
          : `there is no release ${wanted}; the hosts have ${list}`,
      )
    const lacking = this.#found.filter(
      ({ muster }) =>
        !muster?.agent?.application.complete.some(({ release }) => release === found.release),
    )
    if (lacking.length > 0)
      throw new UsageError(
        `${joinNames(lacking.map(({ label }) => label))} never had release ${found.release}. Leave that out with --skip, or deploy its commit again: ${shell`git checkout ${found.commit ?? 'COMMIT'} && muster deploy`}${fileOptionOf(this.#work.application)}`,
      )
    return { id: found.release, commit: found.commit }
  }

  /** Returns the complete deploys, newest first, of the host that has the newest one. */
  #deploys() {
    const lists = this.members.map(({ agent }) => agent.application.complete)
    return lists.sort((a, b) => (b[0]?.number ?? 0) - (a[0]?.number ?? 0))[0] ?? []
  }

  /** After a rollback, the repository still has the bad commit. A new secret or host must not bring it back. */
  #refuseUndone(commit: string): void {
    const [running, undone] = this.#deploys()
    const isUndone = running?.keepsDatabases && running.commit !== commit && undone?.commit === commit
    if (isUndone && !commit.endsWith('-dirty'))
      throw new UsageError(
        `${running.user} has gone back from commit ${commit}, and this deploy would bring it back. Commit a repair first, or run: git revert ${commit}\nIf that commit was not the cause: git commit --allow-empty -m "Deploy again"`,
      )
  }

  #salt(): string {
    return this.members.find(({ agent }) => agent.salt)?.agent.salt ?? randomBytes(32).toString('hex')
  }

  /** A service that moves to another host needs a build there. A host that is added to all services does not change the others. */
  #placementOfBuilds(): unknown {
    const { services, hosts } = this.#work.application
    return services.map(service =>
      service.hosts.length === hosts.length || service.settings['image'] ? [] : service.hosts,
    )
  }

  /**
   * Returns all hosts of the file. The address of a skipped host is found in the active release, so that
   * its pools still allow it when it comes back.
   */
  #placed(): PlacedHost[] {
    const { members } = this
    const placed = members.map(({ destination, agent }) => ({
      destination,
      ip: agent.ip,
      stateDir: agent.stateDir,
      isBalancer: agent.isBalancer,
    }))
    const before = members.map(({ agent }) => agent.release?.hosts)
    const absent = this.#work.application.hosts.filter(
      ({ destination }) => !members.some(member => member.destination === destination),
    )
    const ipOf = (destination: string) =>
      before.map(hosts => hosts?.[labelOf(destination)]).find(ip => ip !== undefined)
    return [
      ...placed,
      ...absent.map(({ destination }) => ({
        destination,
        ip: ipOf(destination),
        stateDir: '',
        isBalancer: false,
      })),
    ]
  }

  #allowedBefore(): string[] {
    return [...new Set(this.members.flatMap(({ agent }) => Object.values(agent.release?.hosts ?? {})))]
  }
}
