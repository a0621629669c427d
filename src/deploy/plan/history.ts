/** Reads the release history from the hosts, and chooses the target of a rollback. */
import {
  type ApplicationSpec,
  toHostLabel,
  hashService,
  collectStrings,
  findCurrentVolumes,
} from '../../application/index.ts'
import type { ApplicationReport } from '../../cluster/api/index.ts'
import {
  hasRoutes,
  type Origin,
  releaseNameOf,
  type Volume,
} from '../../replicas/applications/schema.ts'
import type { Member } from './facts.ts'
import type { ReleaseRef } from './sentences.ts'
import type { RuleResults } from './steps.ts'

/** One host's record of a release whose deploy was completed. */
export interface PastRelease {
  readonly name: string
  readonly deploy: ApplicationReport['complete'][number]
  readonly origin: Origin
  /**
   * The IP addresses of the release's hosts, keyed by the labels that they had in `muster.yaml` at the
   * time.
   */
  readonly ips: Readonly<Record<string, string>>
  /** The IP addresses of the hosts that the release designated as load balancers. */
  readonly balancers: string[]
  readonly volumes: Volume[]
  readonly host: Member
  readonly isTrusted: boolean
  /** False if the host wasn't a load balancer when it received the release. */
  readonly hasRoutes: boolean
}

/**
 * The application's earlier releases. A compromised host could invent a release in order to run its own
 * code on the other hosts. Therefore only the load balancers' records are trusted, and data from any
 * other host must match a hash in those records. `checkBalancerClaims` has already verified the load
 * balancers.
 */
export class History {
  readonly #members: readonly Member[]
  readonly #application: ApplicationSpec
  /**
   * The past releases, with one entry for each host that lists the release. The load balancers' entries
   * come first, because they are trusted. Within both groups, the newest release comes first.
   */
  readonly #all: readonly PastRelease[]
  /** The name of the running release, or undefined if there is none. */
  readonly #running: string | undefined

  constructor(members: readonly Member[], application: ApplicationSpec) {
    this.#members = members
    this.#application = application
    const all = members.flatMap(host =>
      host.agent.application.complete.map((deploy, index) => {
        const release = host.agent.releases[index]
        const { origin, hosts: ips = {}, balancers = [], volumes = [] } = release ?? {}
        const name = releaseNameOf(deploy.release)
        const isTrusted = host.agent.isBalancer
        return {
          name,
          deploy,
          origin,
          ips,
          balancers,
          volumes,
          host,
          isTrusted,
          hasRoutes: hasRoutes(release),
        }
      }),
    )
    all.sort((a, b) => b.deploy.number - a.deploy.number || Number(b.hasRoutes) - Number(a.hasRoutes))
    const current = all.find(({ isTrusted, host }) => isTrusted && !host.agent.application.isOutdated)
    this.#running = (current ?? all[0])?.name
    this.#all = all
      .filter((past): past is PastRelease => past.origin !== undefined)
      .sort((a, b) => Number(b.isTrusted) - Number(a.isTrusted))
  }

  /** The known releases without duplicates: trusted ones first, and then newest first. */
  get releases(): PastRelease[] {
    return this.#all.filter(
      (past, index) => this.#all.findIndex(({ name }) => name === past.name) === index,
    )
  }

  get running(): PastRelease | undefined {
    return this.releases.find(({ name }) => name === this.#running)
  }

  /** The releases that were replaced by a later deploy, rather than rolled back. */
  get replaced(): PastRelease[] {
    return this.releases.filter(
      ({ name, isTrusted }) => isTrusted && name !== this.#running && !this.#wasRolledBack(name),
    )
  }

  /**
   * Returns the names of the trees that belong to completed releases. A
   * tree is only included if a trusted host reports it, or if all of `hosts` do.
   */
  listTrustedTrees(hosts: readonly Member[] = []): string[] {
    const treesOf = (all: readonly PastRelease[]) =>
      all.flatMap(({ origin }) => Object.values(origin.trees))
    const named = hosts.map(({ label }) =>
      treesOf(this.#all.filter(({ host }) => host.label === label)),
    )
    const agreed = (named[0] ?? []).filter(tree => named.every(own => own.includes(tree)))
    return [...treesOf(this.#all.filter(({ isTrusted }) => isTrusted)), ...agreed]
  }

  /**
   * Finds the release to roll back to.
   * @param wanted a prefix of the release's name or commit. The default is the newest release that
   *   isn't running and wasn't rolled back.
   */
  *findRollbackTarget(wanted: string | undefined): RuleResults<PastRelease | undefined> {
    const { releases, running } = this
    const found = releases.find(({ name, deploy: { commit } }) =>
      wanted === undefined
        ? name !== this.#running && !this.#wasRolledBack(name)
        : name.startsWith(wanted) ||
          (commit && (commit.startsWith(wanted) || wanted.startsWith(commit))),
    )
    if (found === undefined) {
      const known = releases.map(past => ({
        ...toReleaseRef(past),
        runs: past === running,
        isLeft: this.#wasRolledBack(past.name),
      }))
      yield { code: 'no-such-release', wanted, known }
      return
    }
    if (!found.hasRoutes && this.#members.some(({ agent }) => agent.isBalancer)) {
      yield { code: 'release-lacks-routes', ...toReleaseRef(found) }
      return
    }
    if (wanted === found.name) return found
    if (!found.isTrusted)
      yield { code: 'release-unconfirmed', host: found.host.label, ...toReleaseRef(found) }
    // Detect a rollback to a release from before a clean deploy. Only a clean deploy changes the salt,
    // so such a release is older than the running one and has a different salt.
    if (
      running &&
      running.origin.salt !== found.origin.salt &&
      found.deploy.number < running.deploy.number
    )
      yield { code: 'release-before-clean', ...toReleaseRef(found) }
    return found
  }

  /**
   * Returns a past release's `Origin` (the description that all hosts share), with its services'
   * settings filled in and each service placed on the hosts where it currently runs. Returns undefined
   * if a service's settings are no longer available.
   * @param standbys maps each lost host to the host that takes over the services that ran only there
   */
  *resolveCurrentOrigin(
    target: PastRelease,
    volumes: readonly Volume[],
    standbys?: ReadonlyMap<string, string>,
  ): RuleResults<Origin | undefined> {
    const { origin } = target
    const reached = this.#members.map(({ label }) => label)
    const inFile = this.#application.hosts.map(({ destination }) => toHostLabel(destination))
    const today = this.#all.find(
      ({ name, isTrusted, host }) => name === this.#running && (isTrusted || host === target.host),
    )
    const services: Origin['services'] = []
    for (const earlier of origin.services) {
      const running = today?.origin.services.find(({ name }) => name === earlier.name)
      const substitute =
        this.#wasWithdrawn(target, earlier) &&
        today &&
        running &&
        this.findServiceSettings(today, running)
      if (substitute) yield { code: 'settings-kept', service: earlier.name }
      const service = substitute
        ? { ...earlier, written: substitute, digest: hashService(origin.salt, substitute) }
        : earlier
      // A service that had volumes goes where its data is: to the hosts of the volumes that it uses now
      // or, if there are none, to the past release's hosts. Other services stay where they run now.
      const follows = today && running && !service.hasVolumes
      const written = this.findServiceSettings(target, service)
      const holders = [
        ...new Set(findCurrentVolumes(written ?? service.written, volumes).map(({ host }) => host)),
      ]
      const former = follows
        ? this.#toCurrentLabels(today, running.hosts)
        : this.#toCurrentLabels(target, service.hosts)
      const placed = holders.length > 0 ? holders : former
      const hosts = placed?.length === 1 ? placed.map(host => standbys?.get(host) ?? host) : placed
      const hasVolumes = holders.length > 0 || service.hasVolumes
      const runsOn = (labels: readonly string[]) => labels.some(label => hosts?.includes(label) ?? true)
      if (runsOn(reached) ? written === undefined : !runsOn(inFile))
        yield {
          code: 'release-lacks-service',
          ...toReleaseRef(target),
          service: service.name,
          hosts: service.hosts ?? [],
        }
      else services.push({ ...service, hosts, hasVolumes, written: written ?? service.written })
    }
    if (services.length < origin.services.length) return undefined
    // A rollback leaves the databases running, so their current ports take precedence.
    return {
      ...origin,
      services,
      secrets: [...this.collectSecrets(target), ...(standbys ? (origin.secrets ?? []) : [])],
      ports: { ...origin.ports, ...today?.origin.ports },
    }
  }

  /**
   * Returns a database service as it last ran, with the file trees, port and secrets that it needs.
   * Returns undefined if no host has its settings.
   */
  findDatabase(name: string) {
    const rankedMembers = this.#members.toSorted(
      (a, b) =>
        Number(b.agent.isBalancer) - Number(a.agent.isBalancer) ||
        b.agent.volumes.deploy - a.agent.volumes.deploy,
    )
    const trusted = this.releases.filter(({ isTrusted }) => isTrusted)
    const deployed = (trusted.length > 0 ? trusted : this.releases).toSorted(
      (a, b) => Number(!!a.deploy.keepsDatabases) - Number(!!b.deploy.keepsDatabases),
    )
    for (const origin of [
      rankedMembers[0]?.agent.databaseRelease?.origin,
      ...deployed.map(past => past.origin),
    ]) {
      const service = origin?.services.find(each => each.name === name)
      const copy = origin && service && this.#findVerifiedSettings(origin.salt, service.digest)
      if (!origin || !service || !copy) continue
      const texts = collectStrings([copy.written.settings.env, copy.written.secrets])
      return {
        service: { ...service, written: copy.written },
        trees: Object.fromEntries(
          Object.entries(origin.trees).filter(([part]) => part === `settings-${name}`),
        ),
        ports: Object.fromEntries(Object.entries(origin.ports ?? {}).filter(([each]) => each === name)),
        secrets: (copy.origin.secrets ?? []).filter(secret =>
          texts.some(text => text.includes(secret)),
        ),
      }
    }
    return undefined
  }

  /**
   * Returns true if a host has a service's complete settings, including its secrets, from a release
   * that a trusted host confirms.
   */
  hostHasServiceSettings({ agent }: Member, name: string): boolean {
    const [{ origin } = { origin: undefined }] = this.releases
    const digests = this.releases.flatMap(past =>
      past.isTrusted || past.origin === origin
        ? past.origin.services
            .filter(each => each.name === name)
            .map(({ digest }) => ({ salt: past.origin.salt, digest }))
        : [],
    )
    const own = agent.releases.flatMap(release => release?.origin?.services ?? [])
    return own.some(({ written }) =>
      digests.some(({ salt, digest }) => hashService(salt, written) === digest),
    )
  }

  /** Returns true if a service's settings are incomplete everywhere, because its secrets were taken back. */
  #wasWithdrawn(past: PastRelease, service: Origin['services'][number]): boolean {
    const copies = this.#members.flatMap(({ agent }) =>
      agent.releases.filter((_, index) =>
        agent.application.complete[index]?.release.startsWith(past.name),
      ),
    )
    return (
      !this.findServiceSettings(past, service) &&
      copies.some(copy => copy?.lacks?.includes(service.name))
    )
  }

  /**
   * Returns the hosts on which the load balancers last saw a service, by their current labels. If there is
   * no load balancer, the hosts' own records have to do.
   */
  listConfirmedHosts(name: string): string[] {
    const hasTrusted = this.releases.some(({ isTrusted }) => isTrusted)
    for (const past of [this.running ?? [], this.releases].flat()) {
      const service = past.origin.services.find(each => each.name === name)
      if (service === undefined || (hasTrusted && !past.isTrusted)) continue
      return (
        this.#toCurrentLabels(past, service.hosts) ??
        this.#application.hosts.map(({ destination }) => toHostLabel(destination))
      )
    }
    return []
  }

  /**
   * Searches all hosts for the service settings that hash to `digest`. It is safe to take the settings
   * from an untrusted host, because the matching digest proves that they are genuine.
   */
  #findVerifiedSettings(salt: string, digest: string) {
    return this.#members
      .flatMap(({ agent }) => [...agent.releases, agent.databaseRelease])
      .flatMap(release => release?.origin ?? [])
      .flatMap(origin => origin.services.map(({ written }) => ({ origin, written })))
      .find(({ written }) => hashService(salt, written) === digest)
  }

  /**
   * Translates a past release's host labels to the current ones, because `muster.yaml` may now list the
   * same host under another name.
   */
  #toCurrentLabels({ ips }: PastRelease, labels: readonly string[] | undefined): string[] | undefined {
    const inFile = this.#application.hosts.map(({ destination }) => toHostLabel(destination))
    return labels?.map(old =>
      inFile.includes(old)
        ? old
        : (this.#members.find(({ agent }) => agent.ip === ips[old])?.label ?? old),
    )
  }

  /** Returns the settings that a service had in a past release, or undefined if no host has them. */
  findServiceSettings({ origin }: PastRelease, { digest, written }: Origin['services'][number]) {
    return hashService(origin.salt, written) === digest
      ? written
      : this.#findVerifiedSettings(origin.salt, digest)?.written
  }

  /**
   * Collects a past release's secrets from all hosts, because each host only knows the secrets that it
   * uses.
   *
   * Only load balancers are trusted. A secret from any other host must appear in service settings that
   * match the release's digests. Otherwise, a compromised host could report guessed values as secrets.
   * Because secrets are masked in output, it could then see which guesses another host masks, and learn
   * that they are correct.
   */
  collectSecrets(past: PastRelease): string[] {
    const digests = past.origin.services.map(({ digest }) => digest)
    const copies = this.#all.filter(({ name }) => name === past.name)
    return copies.flatMap(({ isTrusted, origin: { services, secrets = [] } }) => {
      const verifiedServices = services.filter(({ written }) =>
        digests.includes(hashService(past.origin.salt, written)),
      )
      const texts = collectStrings(
        verifiedServices.map(({ written }) => [written.settings.env, written.secrets]),
      )
      return secrets.filter(secret => isTrusted || texts.some(text => text.includes(secret)))
    })
  }

  /**
   * Returns true if a commit was deployed before the running commit. This shows that the commit is
   * older even when git can't tell, as in a shallow clone.
   */
  wasDeployedBeforeRunningCommit(commit: string): boolean {
    const { running } = this
    return (
      running !== undefined &&
      running.deploy.commit !== commit &&
      this.replaced.some(({ deploy }) => deploy.commit === commit)
    )
  }

  /**
   * Yields a finding if a deploy would bring back code that was rolled back. The repository still
   * contains the bad code after a rollback, so a deploy that only changes a secret or a host could
   * restore it by accident.
   */
  *checkRolledBackCode(digest: string, commit: string): RuleResults {
    const { releases } = this
    const rolledBack = releases.filter(({ name }) => this.#wasRolledBack(name))
    const good = this.running ?? releases.find(past => !rolledBack.includes(past))
    const same = rolledBack.find(
      ({ origin, deploy }) =>
        (origin.code === digest && digest !== good?.origin.code) ||
        (deploy.commit === commit && commit !== good?.deploy.commit && !commit.endsWith('-dirty')),
    )
    const [last] = rolledBack
    if (same !== undefined) yield { code: 'code-was-left', ...toReleaseRef(same) }
    else if (last !== undefined && good?.deploy.keepsDatabases && digest !== good.origin.code)
      yield { code: 'left-code-returns', user: good.deploy.user, ...toReleaseRef(last) }
  }

  /**
   * Returns true if a release was rolled back. The hosts' records can disagree, because a host may have
   * missed the rollback, or missed a later deploy of the same release. Therefore only the records of
   * the release's latest deploy are considered, and it is enough if one of them reports a rollback.
   */
  #wasRolledBack(release: string): boolean {
    const deploys = this.#all.filter(({ name }) => name === release).map(({ deploy }) => deploy)
    const newest = Math.max(...deploys.map(({ number }) => number))
    return (
      release !== this.#running && deploys.some(({ number, isLeft }) => isLeft && number === newest)
    )
  }
}

export function toReleaseRef({ name, deploy }: PastRelease): ReleaseRef {
  return { release: name, commit: deploy.commit }
}
