/** Reads the hosts' earlier releases, and chooses the target of a rollback. */
import { joinNames, shell } from '../../base/tools/index.ts'
import type { ApplicationReport } from '../../cluster/api/index.ts'
import { type ApplicationSpec, labelOf, saltedHash } from '../../config/application.ts'
import { hasRoutes, type Origin, releaseNameOf } from '../../replicas/applications/schema.ts'
import { UsageError } from '../output/usage-error.ts'
import type { Member } from './application-hosts.ts'
import type { PastService } from './data-hosts.ts'
import { fileOptionOf } from './files.ts'

/** A complete release, as one host has it. */
export interface PastRelease {
  readonly name: string
  readonly deploy: ApplicationReport['complete'][number]
  readonly origin: Origin
  /** The addresses of its hosts, by the names that they had in the file. */
  readonly ips: Readonly<Record<string, string>>
  /** The addresses of the hosts that it has named as balancers. */
  readonly balancers: string[]
  readonly host: Member
  readonly isTrusted: boolean
  /** False if the host was no balancer when it got the release. */
  readonly hasRoutes: boolean
}

/**
 * Any host could invent a release, and so run its own code on the others. So only the word of a balancer
 * counts, and what the other hosts give must have the hash that it names. `distrustOf` has checked the balancers.
 */
export class History {
  readonly #members: readonly Member[]
  readonly #application: ApplicationSpec
  /** The trusted entries come first, and among them the newest. */
  readonly #all: readonly PastRelease[]
  /** The name of the release that runs. Undefined if none does. */
  readonly #running: string | undefined

  constructor(members: readonly Member[], application: ApplicationSpec) {
    this.#members = members
    this.#application = application
    const all = members.flatMap(host =>
      host.agent.application.complete.map((deploy, index) => {
        const release = host.agent.releases[index]
        const { origin, hosts: ips = {}, balancers = [] } = release ?? {}
        const [name, isTrusted] = [releaseNameOf(deploy.release), host.agent.isBalancer]
        return { name, deploy, origin, ips, balancers, host, isTrusted, hasRoutes: hasRoutes(release) }
      }),
    )
    all.sort((a, b) => b.deploy.number - a.deploy.number || Number(b.hasRoutes) - Number(a.hasRoutes))
    const current = all.find(({ isTrusted, host }) => isTrusted && !host.agent.application.isOutdated)
    this.#running = (current ?? all[0])?.name
    this.#all = all
      .filter((past): past is PastRelease => past.origin !== undefined)
      .sort((a, b) => Number(b.isTrusted) - Number(a.isTrusted))
  }

  /** Lists each release once. */
  get releases(): PastRelease[] {
    return this.#all.filter(
      (past, index) => this.#all.findIndex(({ name }) => name === past.name) === index,
    )
  }

  /** Returns the trees of the complete releases that a trusted host names, or each of these hosts. */
  trees(hosts: readonly Member[] = []): string[] {
    const treesOf = (all: readonly PastRelease[]) =>
      all.flatMap(({ origin }) => Object.values(origin.trees))
    const named = hosts.map(({ label }) =>
      treesOf(this.#all.filter(({ host }) => host.label === label)),
    )
    const agreed = (named[0] ?? []).filter(tree => named.every(own => own.includes(tree)))
    return [...treesOf(this.#all.filter(({ isTrusted }) => isTrusted)), ...agreed]
  }

  /**
   * Finds the target of a rollback.
   * @param wanted the beginning of its name or its commit. Default: the newest that no rollback has left
   * @throws UsageError
   */
  target(wanted: string | undefined): PastRelease {
    const { releases } = this
    const found = releases.find(({ name, deploy: { commit } }) =>
      wanted === undefined
        ? name !== this.#running && !this.#isLeft(name)
        : name.startsWith(wanted) ||
          (commit && (commit.startsWith(wanted) || wanted.startsWith(commit))),
    )
    const list = releases.map(past => `${describe(past)}${this.#stateOf(past)}`).join('; ')
    if (found === undefined)
      throw new UsageError(
        `there is no ${wanted === undefined ? 'earlier release' : shell`release ${wanted}`}${list && `. The hosts have ${list}`}`,
      )
    if (!found.hasRoutes && this.#members.some(({ agent }) => agent.isBalancer))
      throw this.lacking(found, 'no balancer has its routes, with their passwords and protections')
    if (!found.isTrusted && wanted !== found.name)
      throw new UsageError(
        `${found.host.label} has ${describe(found)}, but no balancer confirms it. If you trust that host: ${shell`muster rollback ${found.name}`}${fileOptionOf(this.#application)}`,
      )
    const running = releases.find(({ name }) => name === this.#running)
    // Only a clean start changes the salt.
    if (
      running &&
      running.origin.salt !== found.origin.salt &&
      wanted !== found.name &&
      found.deploy.number < running.deploy.number
    )
      throw new UsageError(
        `${describe(found)} is from before the clean start, so it has the old secrets, and perhaps the hole. To go back anyway: ${shell`muster rollback ${found.name}`}${fileOptionOf(this.#application)}`,
      )
    return found
  }

  /**
   * Returns a release's origin with the settings of its services, placed where they run today.
   * @throws UsageError if a service has no host, or no host has its settings
   */
  originToday(target: PastRelease): Origin {
    const { origin } = target
    const reached = this.#members.map(({ label }) => label)
    const inFile = this.#application.hosts.map(({ destination }) => labelOf(destination))
    const today = this.#all.find(
      ({ name, isTrusted, host }) => name === this.#running && (isTrusted || host === target.host),
    )
    const services = origin.services.map(service => {
      const running = today?.origin.services.find(({ name }) => name === service.name)
      // Data that today's release does not use is still where it was.
      const follows = today && running && (running.hasVolumes || !service.hasVolumes)
      const hosts = follows
        ? this.#labelsIn(today, running.hosts)
        : this.#labelsIn(target, service.hosts)
      const written = this.settingsOf(target, service)
      const runsOn = (labels: readonly string[]) => labels.some(label => hosts?.includes(label) ?? true)
      if (runsOn(reached) ? written === undefined : !runsOn(inFile))
        throw this.lacking(
          target,
          `${service.name} ran on ${joinNames(service.hosts ?? []) || 'other hosts'}, and no host of today has it`,
        )
      return { ...service, hosts, written: written ?? service.written }
    })
    // The databases stay as they are, at their ports.
    return { ...origin, services, ports: { ...origin.ports, ...today?.origin.ports } }
  }

  /** Lists the services of all releases, newest first. */
  get services(): PastService[] {
    return this.#all.flatMap(past =>
      past.origin.services.map(({ name, hosts = Object.keys(past.ips), hasVolumes, written }) => ({
        name,
        hosts: this.#labelsIn(past, hosts) ?? [],
        data: written['data'] ? 'folder' : hasVolumes ? 'volumes' : undefined,
        isTrusted: past.isTrusted,
      })),
    )
  }

  /** The file may call a host by another name now. */
  #labelsIn({ ips }: PastRelease, labels: readonly string[] | undefined): string[] | undefined {
    const inFile = this.#application.hosts.map(({ destination }) => labelOf(destination))
    return labels?.map(old =>
      inFile.includes(old)
        ? old
        : (this.#members.find(({ agent }) => agent.ip === ips[old])?.label ?? old),
    )
  }

  /** Returns a service as it was written. Undefined if no host has its settings. */
  settingsOf({ name, origin }: PastRelease, { digest }: Origin['services'][number]) {
    return this.#all
      .filter(copy => copy.name === name)
      .flatMap(copy => copy.origin.services.map(({ written }) => written))
      .find(written => saltedHash(origin.salt, written) === digest)
  }

  /** Returns the error for a release that cannot be put together. */
  lacking(target: PastRelease, reason: string): UsageError {
    return new UsageError(
      `${describe(target)} is not complete: ${reason}. To build it again, revert the later commits, and run: muster deploy${fileOptionOf(this.#application)}`,
    )
  }

  /**
   * After a rollback, the repository still has the bad code. A new secret or host must not bring it back.
   * @returns a note if the code is another one, but may contain the bad one
   * @throws UsageError
   */
  checkCode(digest: string, commit: string): string | undefined {
    const { releases } = this
    const left = releases.filter(({ name }) => this.#isLeft(name))
    const good =
      releases.find(({ name }) => name === this.#running) ?? releases.find(past => !left.includes(past))
    const same = left.find(
      ({ origin, deploy }) =>
        (origin.code === digest && digest !== good?.origin.code) ||
        (deploy.commit === commit && commit !== good?.deploy.commit && !commit.endsWith('-dirty')),
    )
    if (same !== undefined)
      throw new UsageError(
        `a rollback has left ${describe(same)}, and this deploy would bring it back. Commit a repair first, or revert that commit\nIf it was not the cause: ${shell`muster deploy --force`}${fileOptionOf(this.#application)}`,
      )
    const [last] = left
    if (last === undefined || !good?.deploy.keepsDatabases || digest === good.origin.code)
      return undefined
    return `${good.deploy.user} has rolled back from ${describe(last)}. Its changes come back now, unless this commit has repaired or reverted them`
  }

  /** A host that has missed the rollback does not know of it. One that has missed a later deploy has an old entry. */
  #isLeft(release: string): boolean {
    const deploys = this.#all.filter(({ name }) => name === release).map(({ deploy }) => deploy)
    const newest = Math.max(...deploys.map(({ number }) => number))
    return (
      release !== this.#running && deploys.some(({ number, isLeft }) => isLeft && number === newest)
    )
  }

  #stateOf({ name }: PastRelease): string {
    if (name === this.#running) return ', which runs'
    return this.#isLeft(name) ? ', which a rollback has left' : ''
  }
}

function describe({ name, deploy }: PastRelease): string {
  return releaseText(name, deploy.commit)
}

/** Returns a text such as `release 4f2a9c1d03be (commit 3f9c2a7)`. */
export function releaseText(id: string, commit: string | undefined): string {
  return shell`release ${releaseNameOf(id)}` + (commit === undefined ? '' : ` (commit ${commit})`)
}
