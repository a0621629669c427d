/** Finds the hosts of an application, and sets them up. It stops no service. */
import { lookup } from 'node:dns/promises'
import { formatAddress, JobQueue, joinNames, messageOf, shell } from '../../base/tools/index.ts'
import { type ApplicationSpec, labelOf, type PlacedHost } from '../../config/application.ts'
import { IN_CLEAR } from '../init/sentences.ts'
import { newKey } from '../options/key-input.ts'
import { UsageError } from '../output/usage-error.ts'
import { BALANCERS_DEFAULT, chooseBalancers, distrustOf, otherBalancersOf } from './balancers.ts'
import {
  type Agent,
  type FoundHost,
  type HostWork,
  install,
  listenOf,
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
import { connectHosts, isPublic, unconnectedNote } from './tunnel.ts'

/** A host whose agent runs. */
export interface Member extends FoundHost {
  readonly agent: Agent
}

/** Knows the hosts of one deploy. */
export class ApplicationHosts {
  readonly #work: HostWork
  readonly #skipped: readonly string[]
  /** The destinations of the hosts that the application wants as balancers. */
  readonly #named: readonly string[]
  /** The destinations of the hosts that had no agent at first, and of those that were no balancers. */
  readonly #wasNew: readonly string[]
  readonly #wasPlain: readonly string[]
  #found: readonly FoundHost[]

  private constructor(found: readonly FoundHost[], skipped: readonly string[], work: HostWork) {
    this.#found = found
    this.#skipped = skipped
    this.#work = work
    this.#named = chooseBalancers(found, work.application, skipped.length > 0)
    const destinationsOf = (hosts: readonly FoundHost[]) => hosts.map(({ destination }) => destination)
    this.#wasNew = destinationsOf(found.filter(isNew))
    this.#wasPlain = destinationsOf(found.filter(({ muster }) => !muster?.agent?.isBalancer))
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

  /** Asks these hosts about another application. Its balancers are the ones that this one has checked. */
  async ofNeighbour(hosts: readonly Member[], work: HostWork): Promise<ApplicationHosts> {
    const balancers = hosts
      .filter(({ agent }) => agent.isBalancer)
      .map(({ destination }) => destination)
    const theirs = new ApplicationHosts(hosts, [], {
      ...work,
      application: { ...work.application, balancers },
    })
    await theirs.refresh()
    return theirs
  }

  async #assertNoProblems(): Promise<void> {
    await onEach(this.#found, async host => {
      const problems = problemsOf(host, this.isBalancer(host), this.#work.application)
      if (problems.length > 0) throw new Error(problems.join('\n'))
    })
    await this.#assertTrusted()
    const problem = clusterProblemOf(this.#found)
    if (problem !== undefined) throw new Error(problem)
  }

  async #assertTrusted(): Promise<void> {
    await onEach(this.#found, async host => {
      const problem = distrustOf(host, this.#found, this.#work.application)
      if (problem !== undefined) throw new Error(problem)
    })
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
    return muster?.agent?.isBalancer === true || this.#named.includes(destination)
  }

  /** True if this deploy has made the host a balancer, or an earlier one that has stopped soon after that. */
  isNewBalancer({ destination, agent }: Member): boolean {
    const hasNoRelease = agent.applications.every(({ hasRoutes }) => !hasRoutes)
    return agent.isBalancer && (hasNoRelease || this.#wasPlain.includes(destination))
  }

  /** Asks the agents again. */
  async refresh(): Promise<void> {
    const ask = async (host: FoundHost) => ({
      ...host,
      muster: await surveyMuster(host.connection, this.#work),
    })
    this.#found = await onEach(this.#found, ask)
    await this.#assertTrusted()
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
    if (this.#skipped.length > 0 && this.#found.every(isNew))
      throw new Error('no cluster is founded while a host is skipped, because that host may be in one')
    const upgrades = new JobQueue()
    await onEach(lacking, host => {
      const work = () => install(host, packagesOf(host), this.#work)
      return isNew(host) || !needsMuster(host) ? work() : upgrades.run(work)
    })
    if (lacking.length > 0)
      this.#found = await onEach(this.#found, host => survey(host, host.connection, this.#work))
    const binds = await connectHosts(this.#found, this.#formerPeers(), this.#work)
    await this.#renewJoinLists()
    await this.#promote()
    const taken = new Set(this.members.flatMap(({ agent }) => agent.members.map(({ name }) => name)))
    // The first balancer makes the keys, so it comes before all others.
    for (let fresh = this.#found.filter(isNew); fresh.length > 0; fresh = this.#found.filter(isNew)) {
      const { members } = this
      const first = members.some(({ agent }) => agent.isBalancer)
        ? undefined
        : fresh.find(host => this.isBalancer(host))
      const balancerKey = fresh.some(host => this.isBalancer(host)) ? this.#balancerKey() : undefined
      await onEach(first === undefined ? fresh : [first], async host => {
        const [isBalancer, bind] = [this.isBalancer(host), binds.get(host.destination)]
        const name = this.#nameFor(host, bind, taken)
        await setUp(host, { name, bind, isBalancer, balancerKey }, members, this.#work)
      })
      await this.refresh()
      await this.#assertNoProblems() // another deploy may have set a host up in another way
    }
  }

  /** Each host that needs it hands over, so they take turns. */
  async #renewJoinLists(): Promise<void> {
    const { application, signal } = this.#work
    const { members } = this
    const lost = this.#dropped().filter(ip => !this.#ipsWith('alive').includes(ip))
    for (const host of lost.length > 0 ? members : []) {
      const others = members.filter(other => other !== host).slice(0, 3)
      const request = { lost, others: others.map(({ agent }) => formatAddress(agent)) }
      await onEach([host], ({ connection }) =>
        connection.stage(application.name, 'renewJoinList', request, { signal }),
      )
    }
  }

  /** Makes the running hosts balancers that should be, and gives all of them one key. */
  async #promote(): Promise<void> {
    const { application, terminal, signal } = this.#work
    const wanted = this.members.filter(host => this.isBalancer(host))
    const keys = new Set(wanted.map(({ agent }) => agent.balancerKey))
    if (wanted.every(({ agent }) => agent.isBalancer) && keys.size <= 1) return
    const balancerKey = this.#balancerKey() ?? newKey()
    // One after the other, so that a balancer always has its agent.
    for (const { agent, connection, label } of wanted) {
      if (agent.isBalancer && agent.balancerKey === balancerKey) continue
      const request = { balancerKey, ...listenOf(application) }
      await onEach([{ label }], () =>
        connection.stage(application.name, 'setRole', request, { signal }),
      )
      terminal.say(
        agent.isBalancer ? 'has the key of the other balancers now' : 'is a balancer now',
        label,
      )
    }
    await this.refresh()
  }

  /** Returns the balancers that this application does not name, each with the reason why it stays one, if it does. */
  async unnamedBalancers(): Promise<{ host: Member; stays: string | undefined }[]> {
    const balancers = this.members.filter(({ agent }) => agent.isBalancer)
    const hasNamed = this.#found.some(({ destination }) => this.#named.includes(destination))
    const reasonOf = async ({ agent, publicIps }: Member) => {
      if (!hasNamed) return 'while no other one is there'
      const users = balancers
        .flatMap(host => host.agent.applications)
        .filter(
          ({ name, balancers: ips }) => name !== this.#work.application.name && ips.includes(agent.ip),
        )
      if (users.length > 0) return `for ${joinNames([...new Set(users.map(({ name }) => name))])}`
      const domains = agent.hasFailoverHook ? [] : agent.applications.flatMap(each => each.domains)
      for (const domain of domains)
        if (
          (await lookup(domain, { all: true }).catch(() => [])).some(({ address }) =>
            publicIps.includes(address),
          )
        )
          return `because ${domain} leads there. Change that in DNS, wait for the TTL, and deploy again`
      return undefined
    }
    const unnamed = balancers.filter(({ destination }) => !this.#named.includes(destination))
    return await Promise.all(unnamed.map(async host => ({ host, stays: await reasonOf(host) })))
  }

  /** Makes each balancer a plain host that no application names any more. Never rejects. */
  async demote(): Promise<void> {
    const { application, terminal, signal } = this.#work
    for (const { host, stays } of await this.unnamedBalancers()) {
      const say = (line: string) => terminal.say(line, host.label)
      if (stays !== undefined) say(`stays a balancer, ${stays}`)
      else
        await host.connection.stage(application.name, 'setRole', {}, { signal, onLine: say }).then(
          () =>
            say(
              'is no balancer any more. It has known the balancer key, and the secrets of its releases',
            ),
          failure => say(`warning: it stays a balancer: ${messageOf(failure)}`),
        )
    }
  }

  /** Undefined if no balancer is left, so that a new key is needed. @throws if one is, but out of reach */
  #balancerKey(): string | undefined {
    const holders = this.members.filter(({ agent }) => agent.isBalancer && agent.balancerKey)
    const holder = holders.find(({ destination }) => this.#named.includes(destination)) ?? holders[0]
    const other = otherBalancersOf(this.#found).find(({ status }) => status === 'alive')
    if (holder === undefined && other !== undefined)
      throw new Error(
        `a new balancer needs the key of the balancer ${other.name}. Add that host to "hosts"`,
      )
    const { hosts, balancers } = this.#work.application
    // Any host can claim to be a balancer. With a key of its choice, it could read the new balancer's TLS keys.
    const first = hosts.slice(0, BALANCERS_DEFAULT).map(({ destination }) => destination)
    if (holder !== undefined && balancers === undefined && !first.includes(holder.destination))
      throw new Error(
        `a new balancer needs the balancer key. If ${holder.label} is your balancer, name both in "balancers"`,
      )
    return holder?.agent.balancerKey
  }

  /** A reinstalled host keeps its name. @param taken the names in use. The result is added */
  #nameFor(host: FoundHost, bind: string | undefined, taken: Set<string>): string {
    const ips = [bind, ...(host.muster?.network.ips ?? []), this.#formerIpOf(host.destination)]
    const running = this.members.map(({ agent }) => agent.node)
    const former = this.members[0]?.agent.members.find(
      ({ name, ip, status }) =>
        ips.includes(ip) && !running.includes(name) && (status !== 'alive' || ip === bind),
    )
    const own = (host.facts['hostname'] ?? '').replace(/[^\w.-]/g, '-') || 'host'
    const chosen = host.name ?? former?.name
    let name = chosen ?? own
    for (let number = 2; chosen === undefined && taken.has(name); number++) name = `${own}-${number}`
    taken.add(name)
    return name
  }

  /**
   * A balancer that another deploy has given this application's routes would keep them as they are, also without
   * a new password. @throws UsageError
   */
  assertReachesBalancers(): void {
    const known = this.placed()
      .map(({ ip }) => ip)
      .concat(this.#allowedBefore())
    const [guest] = otherBalancersOf(this.#found).filter(
      ({ status, ip, hasApplication }) => status === 'alive' && hasApplication && !known.includes(ip),
    )
    if (guest !== undefined)
      throw new UsageError(
        `the balancer ${guest.name} has the routes of ${this.#work.application.name}, and would keep the old ones. Add it to "hosts"`,
      )
  }

  /** Returns what an operator should know about the hosts. @param command the one that brings this release again */
  notes(command: string): string[] {
    const { members } = this
    const strangers = otherBalancersOf(this.#found).filter(({ status }) => status === 'alive')
    const open = members.filter(({ agent }) => isPublic(agent.ip))
    const dropped = this.#dropped()
    const hasNewKey =
      this.#found.every(({ destination }) => this.#wasPlain.includes(destination)) &&
      members.some(({ agent }) => agent.isBalancer)
    return [
      strangers.length > 0 &&
        `${joinNames(strangers.map(({ name }) => name))} is a balancer of this cluster, but gets no routes, because it is skipped or not in "hosts"`,
      members.length > 1 &&
        open.length > 0 &&
        `the other hosts reach ${joinNames(open.map(({ label }) => label))} ${IN_CLEAR}`,
      unconnectedNote(this.#found, this.#wasNew),
      this.#skipped.length > 0 &&
        `when ${joinNames(this.#skipped.map(labelOf))} is back, ${hasNewKey ? 'name the old and the new balancer in "balancers", and ' : ''}run: ${command}`,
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
    const placed = members.map(({ destination, agent, publicIps }) => ({
      destination,
      ip: agent.ip,
      stateDir: agent.stateDir,
      isBalancer: agent.isBalancer,
      isNamed: this.#named.includes(destination),
      publicIps,
    }))
    const { hosts, balancers } = this.#work.application
    const before = members.flatMap(({ agent }) => agent.releases[0]?.balancers ?? [])
    const absent = hosts
      .filter(({ destination }) => !members.some(member => member.destination === destination))
      .map(({ destination }) => {
        const ip = this.#formerIpOf(destination)
        const isNamed = this.#named.includes(destination) || (!balancers && before.includes(ip ?? ''))
        return { destination, ip, stateDir: '', isBalancer: false, isNamed }
      })
    return [...placed, ...absent]
  }

  #formerIpOf(destination: string): string | undefined {
    return this.members
      .map(({ agent }) => agent.releases[0]?.hosts?.[labelOf(destination)])
      .find(ip => ip !== undefined)
  }

  /** Returns the addresses of the hosts that the active release has, and the file has not. */
  #dropped(): string[] {
    const inFile = [
      ...this.placed().map(({ ip }) => ip),
      ...this.#found.flatMap(({ muster }) => muster?.network.ips ?? []),
    ]
    return this.#skipped.length > 0 ? [] : this.#allowedBefore().filter(ip => !inFile.includes(ip))
  }

  /** Returns the addresses that lose their place in the tunnel. A host that still runs needs it, also to leave the cluster. */
  #formerPeers(): string[] {
    const dropped = this.#dropped()
    const kept = [
      ...this.placed().map(({ ip }) => ip),
      ...this.#ipsWith('alive'),
      ...this.#ipsWith('failed').filter(ip => !dropped.includes(ip)),
      ...this.members
        .flatMap(({ agent }) => agent.applications)
        .flatMap(({ name, hosts }) =>
          name === this.#work.application.name ? [] : Object.values(hosts),
        ),
    ]
    const peers = this.#found.flatMap(({ muster }) => muster?.network.tunnel?.peers ?? [])
    return this.#skipped.length > 0 ? [] : peers.map(({ ip }) => ip).filter(ip => !kept.includes(ip))
  }

  #ipsWith(wanted: string): string[] {
    const all = this.members.flatMap(({ agent }) => agent.members)
    return all.filter(({ status }) => status === wanted).map(({ ip }) => ip)
  }

  #allowedBefore(): string[] {
    return [
      ...new Set(this.members.flatMap(({ agent }) => Object.values(agent.releases[0]?.hosts ?? {}))),
    ]
  }
}

function isNew({ muster }: FoundHost): boolean {
  return muster?.agent === undefined
}
