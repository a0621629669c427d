/** Finds the hosts of an application, and sets them up. It changes nothing that runs. */
import { isLoopback, isPrivate, JobQueue, joinNames, shell } from '../../base/tools/index.ts'
import { type ApplicationSpec, labelOf, type PlacedHost } from '../../config/application.ts'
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
  surveyMuster,
} from './hosts.ts'
import type { Session } from './session.ts'

/** A host whose agent runs. */
export interface Member extends FoundHost {
  readonly agent: Agent
}

/** Knows the hosts of one deploy. */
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
    await hosts.#assertNoProblems()
    return hosts
  }

  async #assertNoProblems(): Promise<void> {
    await onEach(this.#found, async host => {
      const problems = problemsOf(host, this.isBalancer(host), this.#work.application)
      if (problems.length > 0) throw new Error(problems.join('\n'))
    })
    const problem = clusterProblemOf(this.#found)
    if (problem !== undefined) throw new Error(problem)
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

  /** Asks the agents again. */
  async refresh(): Promise<void> {
    const ask = async (host: FoundHost) => ({
      ...host,
      muster: await surveyMuster(host.connection, this.#work),
    })
    this.#found = await onEach(this.#found, ask)
  }

  /** Leaves the hosts out that no deploy has reached yet. A rollback has nothing to take back there. */
  keepDeployed(): void {
    this.#found = this.members.filter(
      ({ agent }) => agent.isBalancer || agent.application.complete.length > 0,
    )
  }

  /** Installs what an earlier release needs, on the hosts that have come since. */
  async installFor(application: ApplicationSpec, release: string): Promise<void> {
    const work = { ...this.#work, application }
    const later = this.members.filter(({ agent }) =>
      agent.application.complete.every(deploy => !deploy.release.startsWith(release)),
    )
    await onEach(later, async member => {
      const host = await survey(member, member.connection, work)
      const packages = missingPackages(host, member.agent.isBalancer, application)
      if (packages.length > 0) await install(host, packages, work)
    })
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
    if (lacking.length > 0)
      this.#found = await onEach(this.#found, host => survey(host, host.connection, this.#work))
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
      await this.#assertNoProblems() // another deploy may have set a host up in another way
    }
  }

  /** Returns what an operator should know about the hosts. @param command the one that brings this release again */
  notes(command: string): string[] {
    const { members } = this
    const own = members.map(({ agent }) => agent.node)
    const strangers = (members[0]?.agent.members ?? []).filter(
      ({ name, status, isBalancer }) => isBalancer && status === 'alive' && !own.includes(name),
    )
    const open = members.filter(({ agent }) => !isPrivate(agent.ip) && !isLoopback(agent.ip))
    const inFile = this.placed().flatMap(({ ip }) => ip ?? [])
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
        `when ${joinNames(this.#skipped.map(labelOf))} is back, run: ${command}`,
      dropped.length > 0 &&
        `${joinNames(dropped)} is no longer in the file, and gets no more requests. If that host still runs, so do its servers: run muster leave there. If it has other applications, keep it in "hosts", and leave it out of the hosts of each service`,
    ].filter(note => note !== false)
  }

  /**
   * Returns all hosts of the file. The address of a skipped host is found in the active release, so that
   * its pools still allow it when it comes back.
   */
  placed(): PlacedHost[] {
    const { members } = this
    const placed = members.map(({ destination, agent }) => ({
      destination,
      ip: agent.ip,
      stateDir: agent.stateDir,
      isBalancer: agent.isBalancer,
    }))
    const before = members.map(({ agent }) => agent.releases[0]?.hosts)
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
    return [
      ...new Set(this.members.flatMap(({ agent }) => Object.values(agent.releases[0]?.hosts ?? {}))),
    ]
  }
}
