import { isDeepStrictEqual } from 'node:util'
import type { ReleaseSet } from '../../replicas/applications/index.ts'
import type { Certificates } from '../../balancer/acme/index.ts'
import { type ApplyReport, type PlanReport, RefusedError } from '../../cluster/api/index.ts'
import { hasCode, JobQueue, messageOf, MusterError } from '../../base/tools/index.ts'
import { type RaisedAlert, reasonFields } from '../../operator/diagnostics/index.ts'
import type { Order, Preview, Receipt } from '../../balancer/haproxy/index.ts'
import { type BalancerProblem, toBalancerProblem } from '../../balancer/haproxy/sentences.ts'
import type { EventLog } from '../../base/event-log/index.ts'
import type { SettingsWithTemplate } from '../balancer/balancer-config.ts'
import type { Balancing } from '../balancer/balancing.ts'
import { acmeHosts } from '../certificates/start-certificates.ts'
import { type AgentConfig, ConfigError, type ReleaseSets, settingChanges } from '../../config/index.ts'
import type { NodeTags } from '../../host/announce/index.ts'
import { type EventHandlers, parseHandler } from '../../gossip/handlers/index.ts'
import { type Overrides, scaledNamesIn } from '../../replicas/autoscaler/index.ts'
import type { HostServices } from '../services/services.ts'
import { keyAlerts, restartKeys, tagsAfterReload, withCurrentRole } from './reload.ts'

interface ApplyQuery {
  readonly user?: string | undefined
  /**
   * The id of a plan that was shown earlier. Nothing is applied if the changes now differ from that
   * plan.
   */
  readonly plan?: string | undefined
  readonly dryRun: boolean
  /** Reloads HAProxy even if nothing differs. */
  readonly reload?: boolean | undefined
}

interface ConfiguringDeps {
  /** Reads files, environment and flags again. @throws ConfigError */
  readonly readConfig: (releaseSets: ReleaseSets) => AgentConfig
  /** Changes the releases of a configuration, and nothing else. @throws ConfigError */
  readonly withReleaseSets: (config: AgentConfig, releaseSets: ReleaseSets) => AgentConfig
  /**
   * Saves a copy of the configuration files. A later agent uses the copy if the files are broken. Never
   * throws.
   */
  readonly saveFiles: (config: AgentConfig) => Promise<void>
  readonly balancing: Balancing | undefined
  readonly certificates?: Certificates | undefined
  readonly eventLog: Pick<EventLog, 'append'>
  readonly services: HostServices
  readonly handlers: EventHandlers
  readonly tags: NodeTags
  readonly overrides?: Overrides
  readonly shipping?: {
    configure(changes: { log?: AgentConfig['log']; accessLog?: string | boolean }): Promise<void>
  }
}

/** The configuration to which a failed `apply` returns. */
interface Fallback {
  readonly config: AgentConfig
  readonly balancer: SettingsWithTemplate | undefined
}

const EMPTY_BALANCER_PLAN = {
  id: '',
  method: 'nothing',
  reasons: [],
  commands: [],
  before: '',
  after: '',
} as const
const SETTINGS_IN_RECEIPT_MAX = 32

/** Owns the active configuration. Applies the files, and rolls a failed change back. */
export class Configuring {
  readonly #deps: ConfiguringDeps
  /** The configuration at the agent's start. Some settings keep these values until a restart. */
  readonly #atStart: AgentConfig
  #active: AgentConfig
  #fallback: Fallback | undefined
  #lastProblem: BalancerProblem | undefined
  readonly #queue = new JobQueue()

  constructor(atStart: AgentConfig, deps: ConfiguringDeps) {
    this.#atStart = atStart
    this.#active = atStart
    this.#deps = deps
  }

  /** The last configuration that was applied. Some of its settings may still need a restart. */
  get active(): AgentConfig {
    return this.#active
  }

  /** Reads the operator's files again, with the releases that are active. @throws ConfigError */
  readFiles(): AgentConfig {
    return this.#deps.readConfig(this.#active.releaseSets)
  }

  /** Returns the active configuration with another release of one application. @throws ConfigError */
  withReleaseSet(application: string, releaseSet: ReleaseSet | undefined): AgentConfig {
    const { [application]: _, ...others } = this.#active.releaseSets
    return this.#deps.withReleaseSets(this.#active, {
      ...others,
      ...(releaseSet && { [application]: releaseSet }),
    })
  }

  /** Checks that `setReleaseSet` would work. @throws ConfigError, TagsTooLargeError, RefusedError */
  async checkReleaseSet(application: string, releaseSet: ReleaseSet): Promise<void> {
    const next = this.withReleaseSet(application, releaseSet)
    this.#deps.services.assertApplicable(next.services, this.#tagsAfter(next))
    if (isDeepStrictEqual(next.balancer, this.#active.balancer)) return // the check costs as much as all pools
    const { refusal } = (await this.#planBalancer(balancerSettingsIn(next))) ?? {}
    if (refusal !== undefined) throw new RefusedError(refusal)
  }

  /**
   * Activates a release of one application, or removes the application. The services change in the
   * background. Nothing is undone if they fail: the deploy's job decides that.
   * @throws ConfigError, TagsTooLargeError, RefusedError, the errors of `Balancing.apply`
   */
  setReleaseSet(application: string, releaseSet: ReleaseSet | undefined, actor: string): Promise<void> {
    const { services } = this.#deps
    return this.#queue.run(async () => {
      // Its automatic rollback would bring the former release back.
      if (services.mayRollBack)
        throw new RefusedError('another "muster apply" is still in progress on this host')
      const all = this.withReleaseSet(application, releaseSet)
      // `muster restart` may have read a newer `env_file` of another service.
      const others = services.wanted.filter(spec => spec.application !== application)
      const own = all.services.filter(spec => spec.application === application)
      const next = { ...all, services: [...others, ...own] }
      services.assertApplicable(next.services, this.#tagsAfter(next))
      const { balancer } = next
      const { balancer: before, acme } = this.#active
      if (balancer && !isDeepStrictEqual([balancer, next.acme], [before, acme])) {
        const causes = [{ what: 'muster deploy', configuration: application }]
        await this.#applyBalancer({ settings: balancer }, next, { actor, causes })
      }
      await this.#applyOthers(next)
    })
  }

  /** Returns what `apply` would change. @throws ConfigError, the errors of `Balancing.plan` */
  async plan(): Promise<PlanReport> {
    const problem = this.#lastProblem
    const next = this.readFiles()
    const plan = this.#planFor(next, await this.#planBalancer(balancerSettingsIn(next)))
    const hasChanges = plan.method !== 'nothing' || plan.settings.length + plan.services.length > 0
    // The files have the active configuration again. But meanwhile, newer files may have failed.
    if (!hasChanges && this.#lastProblem === problem) this.#lastProblem = undefined
    return plan
  }

  /**
   * Applies the configuration in the files. If the balancer refuses its settings, nothing changes. If
   * the change replaces a working service and a new instance fails, the whole change is undone later.
   * @param query `user` is `SIGHUP` or `watch` if the request does not come from an operator
   * @param readConfig reads the files again, after the previous change is complete
   * @throws ConfigError, TagsTooLargeError, the errors of `Balancing.apply`
   */
  async apply(query: ApplyQuery, readConfig = () => this.readFiles()): Promise<ApplyReport> {
    if (query.dryRun) return { plan: await this.plan(), isApplied: false }
    const { balancing, services } = this.#deps
    return this.#change(query, async actor => {
      const next = readConfig() // `#change` records a ConfigError in the event log
      services.assertApplicable(next.services, this.#tagsAfter(next)) // before HAProxy changes
      // A configuration whose instances are not ready yet is nothing to return to.
      const fallback = (services.mayRollBack ? this.#fallback : undefined) ?? {
        config: { ...this.#active, services: services.wanted },
        balancer: balancing?.applied,
      }
      const nextBalancer = balancerSettingsIn(next)
      // Ignores errors, because `balancing.apply` throws them below.
      const balancerPlan = await this.#planBalancer(nextBalancer).catch(() => undefined)
      const plan = this.#planFor(next, balancerPlan)
      const changes = plan.settings.filter(({ path }) => path.startsWith('balancer.'))
      const causes = [{ what: actor }, ...changes.slice(0, SETTINGS_IN_RECEIPT_MAX).map(causeOf)]
      const { plan: expected, reload } = query
      const receipt =
        nextBalancer &&
        balancing &&
        (await this.#applyBalancer(nextBalancer, next, { actor, causes, expected, reload }))
      this.#fallback = { ...fallback }
      await this.#applyOthers(next, this.#undoTo(this.#fallback, actor))
      return reportOf(plan, receipt)
    })
  }

  /**
   * Applies the balancer's current configuration again, because label routes have changed. Reads
   * neither `muster.yaml` nor the template.
   * @param what the cause, for the receipt
   * @throws the errors of `Balancing.apply`
   */
  async applyAgain(actor: string, what: string): Promise<void> {
    const { balancing } = this.#deps
    await this.#queue.run(async () => {
      await balancing?.apply(balancing.applied, { actor, causes: [{ what }] })
    })
  }

  alerts(): RaisedAlert[] {
    return this.#lastProblem === undefined ? [] : [this.#lastProblem]
  }

  /**
   * Checks the configuration files. Returns the problem if they are invalid or HAProxy refuses the
   * settings.
   */
  async fileProblem(): Promise<BalancerProblem | undefined> {
    try {
      const { refusal } = await this.plan()
      return refusal === undefined ? undefined : { code: 'config-refused', message: refusal }
    } catch (failure) {
      const problem = problemOf(failure)
      // Other errors are not about the files. For example, HAProxy does not answer.
      return problem.code === 'template' || problem.code === 'config-invalid' ? problem : undefined
    }
  }

  /**
   * Returns an alert if the keys in the files differ from the keys that this agent uses.
   * @param clusterKey the current primary key of gossip
   */
  keyAlerts(clusterKey: Uint8Array | undefined): RaisedAlert[] {
    try {
      return keyAlerts(this.#atStart, clusterKey, this.readFiles())
    } catch {
      return [] // `fileProblem` reports that
    }
  }

  /**
   * Applies the balancer's settings. For new host names, first copies the certificates from the other
   * balancers, so that HAProxy gets each name together with its certificate.
   */
  async #applyBalancer(
    next: SettingsWithTemplate,
    { acme, providers }: AgentConfig,
    order: Order,
  ): Promise<Receipt | undefined> {
    const { balancing, certificates } = this.#deps
    const hosts = acmeHosts(next.settings)
    await certificates?.prepare(hosts, acme)
    const receipt = await balancing?.apply(next, order, providers)
    certificates?.configure(hosts, acme)
    await this.#deps.shipping?.configure({ accessLog: next.settings.access_log })
    if (order.actor !== 'watch') certificates?.requestRetry()
    return receipt
  }

  async #planBalancer(next: SettingsWithTemplate | undefined): Promise<Preview | undefined> {
    return next && (await this.#deps.balancing?.plan(next))
  }

  #planFor(next: AgentConfig, balancerPlan: Preview | undefined): PlanReport {
    return {
      ...(balancerPlan ?? EMPTY_BALANCER_PLAN),
      settings: settingChanges(this.#active.origin.settings, next),
      ...this.#deps.services.preview(next.services),
      restart: restartKeys(this.#atStart, next),
    }
  }

  /**
   * Returns a function that undoes an `apply` by restoring `fallback`. The function does nothing if
   * another `apply` has followed meanwhile. It never rejects.
   */
  #undoTo(fallback: Fallback, actor: string): (reason: string) => Promise<void> {
    const { balancing, eventLog } = this.#deps
    const { config, balancer } = fallback
    const undo = async (reason: string) => {
      if (this.#fallback !== fallback) return
      this.#lastProblem = { code: 'config-invalid', message: reason }
      await this.#applyOthers(config)
      if (balancer !== undefined && !isDeepStrictEqual(balancer, balancing?.applied))
        await this.#applyBalancer(balancer, config, { actor, causes: [{ what: 'a failed apply' }] })
      eventLog.append({ kind: 'command', actor, command: 'apply', outcome: `undone: ${reason}` })
    }
    return reason =>
      this.#queue
        .run(() => undo(reason))
        .catch((failure: unknown) => {
          const outcome = `only partly undone: ${messageOf(failure)}`
          this.#lastProblem = { code: 'balancer-problem', message: `a failed apply was ${outcome}` }
          eventLog.append({ kind: 'command', actor, command: 'apply', outcome })
        })
  }

  /** Applies all settings except the balancer's. @param undo see `HostServices.change` */
  async #applyOthers(next: AgentConfig, undo?: (reason: string) => Promise<void>): Promise<void> {
    const { services, handlers, tags, saveFiles } = this.#deps
    const ownTags = this.#tagsAfter(next)
    services.change(next.services, ownTags, undo)
    const { balancer } = this.#active // adding or removing a balancer needs a restart
    this.#active = { ...next, balancer: balancer && (next.balancer ?? balancer) }
    this.#deps.overrides?.configure(scaledNamesIn(this.#active))
    handlers.replace(next.event_handlers.map(parseHandler))
    await this.#deps.shipping?.configure({ log: next.log })
    await tags.set(ownTags)
    await saveFiles(next)
  }

  #tagsAfter(next: AgentConfig): Record<string, string> {
    const { ownTags } = this.#deps.tags
    const tags = tagsAfterReload(ownTags, this.#active.node.tags, next.node.tags)
    const hasBalancer = this.#deps.balancing !== undefined
    const willHaveBalancer = next.balancer !== undefined // the role changes at the restart
    return hasBalancer === willHaveBalancer ? tags : withCurrentRole(tags, ownTags)
  }

  /**
   * Waits for the previous change to end, runs `makeChange`, and writes the outcome to the event log.
   */
  async #change(
    query: ApplyQuery,
    makeChange: (actor: string) => Promise<ApplyReport>,
  ): Promise<ApplyReport> {
    const { eventLog } = this.#deps
    const actor = query.user ?? 'operator'
    try {
      const report = await this.#queue.run(async () => {
        const made = await makeChange(actor)
        this.#lastProblem = undefined // in this turn, because the next one can be the undo of this change
        return made
      })
      const settings = settingsActivatedBy(report.plan)
      eventLog.append({
        kind: 'command',
        actor,
        command: 'apply',
        outcome: outcomeOf(report),
        settings,
      })
      return report
    } catch (failure) {
      const refusal = messageWithoutExcerpts(failure)
      if (!(failure instanceof RefusedError) && needsAlert(failure, actor))
        this.#lastProblem = { code: alertCodeOf(failure), message: refusal }
      eventLog.append({
        kind: 'command',
        actor,
        command: 'apply',
        outcome: `refused: ${refusal}`,
        refusal,
      })
      throw failure
    }
  }
}

function balancerSettingsIn({ balancer }: AgentConfig): SettingsWithTemplate | undefined {
  return balancer && { settings: balancer }
}

function problemOf(failure: unknown): BalancerProblem {
  const code = failure instanceof MusterError ? failure.code : ''
  return toBalancerProblem({ code, message: messageOf(failure) })
}

/**
 * True if a failed change needs an alert: the files have an error, or no operator has seen the failure.
 */
function needsAlert(failure: unknown, actor: string): boolean {
  if (actor === 'SIGHUP' || actor === 'watch') return true
  return !hasCode(failure, 'BALANCER_RUNTIME_SOCKET') && !hasCode(failure, 'BALANCER_PLAN_STALE')
}

/**
 * Returns the alert code for a failure. A failure without a specific code is reported as
 * `config-invalid`.
 */
function alertCodeOf(failure: unknown): BalancerProblem['code'] {
  const { code } = problemOf(failure)
  return code === 'template' || code === 'config-refused' ? code : 'config-invalid'
}

/** Returns the error message without lines of the files, because they may contain secrets. */
function messageWithoutExcerpts(failure: unknown): string {
  if (!(failure instanceof ConfigError)) return messageOf(failure)
  const problems = failure.problems.map(({ where, message }) =>
    where ? `${where}: ${message}` : message,
  )
  return problems.join('; ')
}

function causeOf({ path, where }: PlanReport['settings'][number]) {
  return { what: 'configuration', configuration: where === undefined ? path : `${path} (${where})` }
}

function reportOf(plan: PlanReport, receipt: Receipt | undefined): ApplyReport {
  if (receipt === undefined) return { plan, isApplied: true }
  const changes = receipt.changes.map(change => ({ ...change, ...reasonFields(change.reason) }))
  return { plan, isApplied: true, receipt: { ...receipt, changes } }
}

/**
 * Returns the paths of the changed settings that take effect at once, without a restart of the agent.
 */
function settingsActivatedBy({ settings, restart }: PlanReport): string[] {
  const paths = settings.map(({ path }) => path)
  return paths.filter(path => !restart.some(key => `${path}.`.startsWith(`${key}.`)))
}

function outcomeOf({ receipt, plan }: ApplyReport): string {
  const parts = receipt === undefined ? [] : [`applied, receipt ${receipt.id}`]
  if (plan.services.length > 0) parts.push(`applied to services: ${plan.services.join('; ')}`)
  if (parts.length > 0) return parts.join('; ')
  return plan.settings.length > 0 ? 'applied' : 'no changes were needed'
}
