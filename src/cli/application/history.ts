/** Reads the hosts' earlier releases, and chooses the target of a rollback. */
import { joinNames, shell } from '../../base/tools/index.ts'
import type { ApplicationReport } from '../../cluster/api/index.ts'
import { labelOf, saltedHash } from '../../config/application.ts'
import { type Origin, releaseNameOf } from '../../replicas/applications/schema.ts'
import { UsageError } from '../output/usage-error.ts'
import type { Member } from './application-hosts.ts'

/** A complete release, as one host has it. */
export interface PastRelease {
  readonly name: string
  readonly deploy: ApplicationReport['complete'][number]
  readonly origin: Origin
  readonly host: Member
}

/**
 * Any host could invent a release, and so run its own code on the others. So a balancer's word counts
 * first, and what the other hosts give must have the hash that it names.
 */
export class History {
  readonly #all: readonly PastRelease[]
  /** The name of the release that runs. Undefined if none does. */
  readonly #running: string | undefined
  readonly #fileOption: string

  /** @param fileOption the end of each command in a hint */
  constructor(members: readonly Member[], fileOption: string) {
    const all = members.flatMap(host =>
      host.agent.application.complete.map((deploy, index) => {
        const origin = host.agent.releases[index]?.origin
        return { name: releaseNameOf(deploy.release), deploy, origin, host }
      }),
    )
    all.sort((a, b) => b.deploy.number - a.deploy.number)
    this.#running = all[0]?.name
    this.#all = all
      .filter((past): past is PastRelease => past.origin !== undefined)
      .sort((a, b) => Number(b.host.agent.isBalancer) - Number(a.host.agent.isBalancer))
    this.#fileOption = fileOption
  }

  /** Lists each release once, newest first. */
  get releases(): PastRelease[] {
    return this.#all.filter(
      (past, index) => this.#all.findIndex(({ name }) => name === past.name) === index,
    )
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
    const list = releases.map(past => `${describe(past)}${this.#stateOf(past)}`).join(', ')
    if (found === undefined)
      throw new UsageError(
        `there is no ${wanted === undefined ? 'earlier release' : shell`release ${wanted}`}${list && `. The hosts have ${list}`}`,
      )
    if (wanted === undefined && !found.host.agent.isBalancer && releases[0]?.host.agent.isBalancer)
      throw new UsageError(
        `no balancer has an earlier release. ${found.host.label} has ${describe(found)}. If you trust that host: ${shell`muster rollback ${found.name}`}${this.#fileOption}`,
      )
    return found
  }

  /**
   * Returns a release's origin with the settings of its services, placed where they run today.
   * @param reached the labels of the hosts that get it
   * @param skipped the labels of the other hosts of the file
   * @throws UsageError if a service has no host, or no host has its settings
   */
  originToday(target: PastRelease, reached: readonly string[], skipped: readonly string[]): Origin {
    const { origin } = target
    const today = this.releases.find(({ name }) => name === this.#running)?.origin
    const copies = this.#all.filter(({ name }) => name === target.name)
    const services = origin.services.map(service => {
      const { hosts } = today?.services.find(({ name }) => name === service.name) ?? service
      const written = copies
        .flatMap(copy => copy.origin.services.map(other => other.written))
        .find(other => saltedHash(origin.salt, other) === service.digest)
      const runsOn = (labels: readonly string[]) => labels.some(label => hosts?.includes(label) ?? true)
      if (runsOn(reached) ? written === undefined : !runsOn(skipped))
        throw this.lacking(
          target,
          `${service.name} ran on ${joinNames((service.hosts ?? []).map(labelOf)) || 'other hosts'}, and no host of today has it`,
        )
      return { ...service, hosts, written: written ?? service.written }
    })
    // A host that is no balancer has not kept the balancer's sections.
    const sections = target.host.agent.isBalancer
      ? origin.sections
      : { ...today?.sections, ...origin.sections }
    return { ...origin, sections, services }
  }

  /** Returns the error for a release that cannot be put together. */
  lacking(target: PastRelease, reason: string): UsageError {
    return new UsageError(
      `${describe(target)} is not complete: ${reason}. To build it again, revert the later commits, and run: muster deploy${this.#fileOption}`,
    )
  }

  /**
   * After a rollback, the repository still has the bad code. A new secret or host must not bring it back.
   * @returns a note if the code is another one, but may contain the bad one
   * @throws UsageError
   */
  checkCode({
    digest,
    commit,
  }: {
    readonly digest: string
    readonly commit: string
  }): string | undefined {
    const left = this.releases.filter(({ name }) => this.#isLeft(name))
    const good = this.releases.find(past => !left.includes(past) && !this.#isLeft(past.name))
    const same = left.find(
      ({ origin, deploy }) =>
        (origin.code === digest && digest !== good?.origin.code) ||
        (deploy.commit === commit && commit !== good?.deploy.commit && !commit.endsWith('-dirty')),
    )
    if (same !== undefined)
      throw new UsageError(
        `a rollback has left ${describe(same)}, and this deploy would bring it back. Commit a repair first, or revert that commit\nIf it was not the cause: ${shell`muster deploy --force`}${this.#fileOption}`,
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
