import { isDeepStrictEqual } from 'node:util'
import type { ReleaseSet } from '../../replicas/applications/index.ts'
import type { Certificates } from '../../balancer/acme/index.ts'
import { type ApplyReport, type PlanReport, RefusedError } from '../../cluster/api/index.ts'
import { hasCode, JobQueue, messageOf, MusterError } from '../../base/tools/index.ts'
import { type RaisedAlert, reasonFields } from '../../operator/diagnostics/index.ts'
import type { ActivationRequest, ChangePreview, Receipt } from '../../balancer/haproxy/index.ts'
import { type BalancerProblem, toBalancerProblem } from '../../balancer/haproxy/sentences.ts'
import type { EventLog } from '../../base/event-log/index.ts'
import type { SettingsWithTemplate } from '../balancer/balancer-config.ts'
import type { BalancerWiring } from '../balancer/balancer-wiring.ts'
import { listAcmeDomains } from '../certificates/start-certificates.ts'
import {
  type AgentConfig,
  ConfigError,
  type ReleaseSets,
  listSettingChanges,
} from '../../config/index.ts'
import type { NodeTags } from '../../host/announce/index.ts'
import { type EventHandlers, parseHandler } from '../../gossip/handlers/index.ts'
import { type Overrides, listScaledServicesAndPools } from '../../replicas/autoscaler/index.ts'
import type { HostServices } from '../services/services.ts'
import {
  listKeyChangeAlerts,
  listSettingsNeedingRestart,
  mergeReloadedTags,
  withCurrentRole,
} from './reload.ts'

interface ApplyQuery {
  readonly user?: string | undefined
  /**
   * The ID of a plan that the operator saw earlier. If the changes no longer match that plan, nothing
   * is applied.
   */
  readonly plan?: string | undefined
  readonly dryRun: boolean
  /** If true, HAProxy is reloaded even if nothing has changed. */
  readonly reload?: boolean | undefined
}

interface ConfiguringDeps {
  /**
   * Reads the configuration again from the files, environment variables and command-line flags.
   * @throws ConfigError
   */
  readonly readConfig: (releaseSets: ReleaseSets) => AgentConfig
  /**
   * Returns a copy of `config` in which only the applications' releases are replaced.
   * @throws ConfigError
   */
  readonly withReleaseSets: (config: AgentConfig, releaseSets: ReleaseSets) => AgentConfig
  /**
   * Saves a copy of the configuration files, which a later agent falls back to if the originals are
   * invalid. Never throws.
   */
  readonly saveFiles: (config: AgentConfig) => Promise<void>
  readonly balancing: BalancerWiring | undefined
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

/** The configuration to roll back to if an `apply` fails. */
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

/**
 * Owns the agent's active configuration. Applies changes from the configuration files, and rolls back a
 * change that fails.
 */
export class ConfigManager {
  readonly #deps: ConfiguringDeps
  /**
   * The configuration with which the agent started. Settings that require a restart still have these
   * values.
   */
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

  /**
   * The configuration that was applied last. Some of its settings may not take effect until the agent
   * restarts.
   */
  get active(): AgentConfig {
    return this.#active
  }

  /**
   * Reads the configuration files again, and combines them with the active releases.
   * @throws ConfigError
   */
  readFiles(): AgentConfig {
    return this.#deps.readConfig(this.#active.releaseSets)
  }

  /**
   * Returns a copy of the active configuration in which `application` has the given releases. If
   * `releaseSet` is undefined, the application is left out.
   * @throws ConfigError
   */
  withReleaseSet(application: string, releaseSet: ReleaseSet | undefined): AgentConfig {
    const { [application]: _, ...others } = this.#active.releaseSets
    return this.#deps.withReleaseSets(this.#active, {
      ...others,
      ...(releaseSet && { [application]: releaseSet }),
    })
  }

  /**
   * Checks that `setReleaseSet` would succeed, without changing the active configuration. It may write
   * the placeholder certificate, which HAProxy needs in order to check a configuration.
   * @throws ConfigError, TagsTooLargeError, RefusedError
   */
  async checkReleaseSet(application: string, releaseSet: ReleaseSet): Promise<void> {
    const next = this.withReleaseSet(application, releaseSet)
    this.#deps.services.assertCanApplySpecs(next.services, this.#computeTags(next))
    // Skip planning if the load balancer's settings are unchanged, because planning all pools is
    // expensive.
    if (isDeepStrictEqual(next.balancer, this.#active.balancer)) return
    const { refusal } = (await this.#previewBalancerChange(toBalancerSettings(next))) ?? {}
    if (refusal !== undefined) throw new RefusedError(refusal)
  }

  /**
   * Activates a release of an application, or removes the application if `releaseSet` is undefined. The
   * services are updated in the background. If they fail, this method doesn't roll back, because the
   * deploy job makes that decision.
   * @throws ConfigError, TagsTooLargeError, RefusedError, or any error of `BalancerWiring.apply`
   */
  setReleaseSet(application: string, releaseSet: ReleaseSet | undefined, actor: string): Promise<void> {
    const { services } = this.#deps
    return this.#queue.run(async () => {
      // Refuse while an earlier `muster apply` can still be rolled back, because that rollback would
      // also undo this change and restore the previous release.
      if (services.mayRollBack)
        throw new RefusedError('another "muster apply" is still in progress on this host')
      const withRelease = this.withReleaseSet(application, releaseSet)
      // Keep the other applications' services as they are now, because `muster restart` may have given
      // them newer values from an `env_file`.
      const others = services.wanted.filter(spec => spec.application !== application)
      const applicationServices = withRelease.services.filter(spec => spec.application === application)
      const next = { ...withRelease, services: [...others, ...applicationServices] }
      services.assertCanApplySpecs(next.services, this.#computeTags(next))
      const { balancer } = next
      const { balancer: before, acme } = this.#active
      if (balancer && !isDeepStrictEqual([balancer, next.acme], [before, acme])) {
        const causes = [{ what: 'muster deploy', configuration: application }]
        await this.#applyBalancer({ settings: balancer }, next, { actor, causes })
      }
      await this.#applyHostSettings(next)
    })
  }

  /**
   * Returns the changes that `apply` would make.
   * @throws ConfigError, or any error of `BalancerWiring.plan`
   */
  async plan(): Promise<PlanReport> {
    const { next, balancerPlan } = await this.#previewFiles()
    return this.#buildPlan(next, balancerPlan)
  }

  /** Unlike `plan`, this doesn't mask the secrets in HAProxy's file, which is slow with many pools. */
  async #previewFiles() {
    const problem = this.#lastProblem
    const next = this.readFiles()
    const balancerPlan = await this.#previewBalancerChange(toBalancerSettings(next))
    const { settings, services } = this.#buildPlan(next, undefined)
    const hasChanges =
      (balancerPlan?.method ?? 'nothing') !== 'nothing' || settings.length + services.length > 0
    // If the files match the active configuration again, clear the alert about the last failure. Keep
    // it if another change failed while the plan was being computed.
    if (!hasChanges && this.#lastProblem === problem) this.#lastProblem = undefined
    return { next, balancerPlan }
  }

  /**
   * Applies the configuration files. If the load balancer rejects its new settings, nothing changes. If
   * the change replaces a working service and a new instance fails, the whole change is rolled back
   * later.
   * @param query Its `user` is `SIGHUP` or `watch` if the request came from a signal or the file
   *   watcher instead of an operator.
   * @param readConfig Reads the new configuration. It is called once the previous change has finished.
   * @throws ConfigError, TagsTooLargeError, or any error of `BalancerWiring.apply`
   */
  async apply(query: ApplyQuery, readConfig = () => this.readFiles()): Promise<ApplyReport> {
    if (query.dryRun) return { plan: await this.plan(), isApplied: false }
    const { balancing, services } = this.#deps
    return this.#runChange(query, async actor => {
      const next = readConfig() // if this throws, `#runChange` records the error in the event log
      services.assertCanApplySpecs(next.services, this.#computeTags(next)) // fail before HAProxy is changed
      // If the previous change can still be rolled back, its instances aren't ready yet, so it isn't a
      // safe configuration to return to. In that case, keep the older rollback target.
      const fallback = (services.mayRollBack ? this.#fallback : undefined) ?? {
        config: { ...this.#active, services: services.wanted },
        balancer: balancing?.applied,
      }
      const nextBalancer = toBalancerSettings(next)
      // Errors can be ignored here, because `balancing.apply` throws the same errors below.
      const balancerPlan = await this.#previewBalancerChange(nextBalancer).catch(() => undefined)
      const plan = this.#buildPlan(next, balancerPlan)
      const changes = plan.settings.filter(({ path }) => path.startsWith('balancer.'))
      const causes = [{ what: actor }, ...changes.slice(0, SETTINGS_IN_RECEIPT_MAX).map(toReceiptCause)]
      const { plan: expected, reload } = query
      const receipt =
        nextBalancer &&
        balancing &&
        (await this.#applyBalancer(nextBalancer, next, { actor, causes, expected, reload }))
      this.#fallback = { ...fallback }
      await this.#applyHostSettings(next, this.#createRollback(this.#fallback, actor))
      return buildApplyReport(plan, receipt)
    })
  }

  /**
   * Reapplies the load balancer's current settings after the routes from container labels have changed.
   * The configuration files and the HAProxy template aren't read again.
   * @param cause The cause of the change, which is recorded in the receipt.
   * @throws any error of `BalancerWiring.apply`
   */
  async reapplyBalancer(actor: string, cause: string): Promise<void> {
    const { balancing } = this.#deps
    await this.#queue.run(async () => {
      await balancing?.apply(balancing.applied, { actor, causes: [{ what: cause }] })
    })
  }

  alerts(): RaisedAlert[] {
    return this.#lastProblem === undefined ? [] : [this.#lastProblem]
  }

  /**
   * Checks the configuration files, and returns the problem if they are invalid or HAProxy rejects the
   * settings.
   */
  async findFileProblem(): Promise<BalancerProblem | undefined> {
    try {
      const { refusal } = (await this.#previewFiles()).balancerPlan ?? {}
      return refusal === undefined ? undefined : { code: 'config-refused', message: refusal }
    } catch (failure) {
      const problem = classifyFailure(failure)
      // Ignore errors that say nothing about the files, such as HAProxy not responding.
      return problem.code === 'template' || problem.code === 'config-invalid' ? problem : undefined
    }
  }

  /**
   * Returns alerts if the keys in the configuration files differ from the keys that this agent is
   * using.
   * @param clusterKey The primary key that currently encrypts gossip.
   */
  keyAlerts(clusterKey: Uint8Array | undefined): RaisedAlert[] {
    try {
      return listKeyChangeAlerts(this.#atStart, clusterKey, this.readFiles())
    } catch {
      return [] // `findFileProblem` reports invalid files
    }
  }

  /**
   * Applies the load balancer's settings. The certificates for new domains are first copied from the
   * other load balancers, so that HAProxy gets each domain together with its certificate.
   */
  async #applyBalancer(
    next: SettingsWithTemplate,
    { acme, providers }: AgentConfig,
    order: ActivationRequest,
  ): Promise<Receipt | undefined> {
    const { balancing, certificates } = this.#deps
    const hosts = listAcmeDomains(next.settings)
    await certificates?.prepare(hosts, acme)
    const receipt = await balancing?.apply(next, order, providers)
    certificates?.configure(hosts, acme)
    await this.#deps.shipping?.configure({ accessLog: next.settings.access_log })
    if (order.actor !== 'watch') certificates?.requestRetry()
    return receipt
  }

  async #previewBalancerChange(
    next: SettingsWithTemplate | undefined,
  ): Promise<ChangePreview | undefined> {
    return next && (await this.#deps.balancing?.plan(next))
  }

  #buildPlan(next: AgentConfig, balancerPlan: ChangePreview | undefined): PlanReport {
    return {
      ...(balancerPlan ?? EMPTY_BALANCER_PLAN),
      settings: listSettingChanges(this.#active.origin.settings, next),
      ...this.#deps.services.previewChanges(next.services),
      restart: listSettingsNeedingRestart(this.#atStart, next),
    }
  }

  /**
   * Returns a function that rolls back an `apply` by restoring `fallback`. The function does nothing if
   * there has been another `apply` in the meantime, and it never rejects.
   */
  #createRollback(fallback: Fallback, actor: string): (reason: string) => Promise<void> {
    const { balancing, eventLog } = this.#deps
    const { config, balancer } = fallback
    const undo = async (reason: string) => {
      if (this.#fallback !== fallback) return
      this.#lastProblem = { code: 'config-invalid', message: reason }
      await this.#applyHostSettings(config)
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

  /**
   * Applies all settings except those of the load balancer.
   * @param undo Rolls back the change if a new instance fails. See `HostServices.applySpecs`.
   */
  async #applyHostSettings(next: AgentConfig, undo?: (reason: string) => Promise<void>): Promise<void> {
    const { services, handlers, tags, saveFiles } = this.#deps
    const ownTags = this.#computeTags(next)
    services.applySpecs(next.services, ownTags, undo)
    const { balancer } = this.#active // adding or removing the load balancer requires a restart
    this.#active = { ...next, balancer: balancer && (next.balancer ?? balancer) }
    this.#deps.overrides?.configure(listScaledServicesAndPools(this.#active))
    handlers.replace(next.event_handlers.map(parseHandler))
    await this.#deps.shipping?.configure({ log: next.log })
    await tags.set(ownTags)
    await saveFiles(next)
  }

  #computeTags(next: AgentConfig): Record<string, string> {
    const { ownTags } = this.#deps.tags
    const tags = mergeReloadedTags(ownTags, this.#active.node.tags, next.node.tags)
    const hasBalancer = this.#deps.balancing !== undefined
    const willHaveBalancer = next.balancer !== undefined // the role doesn't change until the agent restarts
    return hasBalancer === willHaveBalancer ? tags : withCurrentRole(tags, ownTags)
  }

  /**
   * Waits for the previous change to finish, runs `makeChange`, and records the outcome in the event
   * log.
   */
  async #runChange(
    query: ApplyQuery,
    makeChange: (actor: string) => Promise<ApplyReport>,
  ): Promise<ApplyReport> {
    const { eventLog } = this.#deps
    const actor = query.user ?? 'operator'
    try {
      const report = await this.#queue.run(async () => {
        const made = await makeChange(actor)
        // Clear the last problem here instead of after the queued job has returned. By then, the next
        // job may have been a rollback that recorded a new problem.
        this.#lastProblem = undefined
        return made
      })
      const settings = listSettingsAppliedWithoutRestart(report.plan)
      eventLog.append({
        kind: 'command',
        actor,
        command: 'apply',
        outcome: describeOutcome(report),
        settings,
      })
      return report
    } catch (failure) {
      const refusal = messageWithoutExcerpts(failure)
      if (!(failure instanceof RefusedError) && needsAlert(failure, actor))
        this.#lastProblem = { code: chooseAlertCode(failure), message: refusal }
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

function toBalancerSettings({ balancer }: AgentConfig): SettingsWithTemplate | undefined {
  return balancer && { settings: balancer }
}

function classifyFailure(failure: unknown): BalancerProblem {
  const code = failure instanceof MusterError ? failure.code : ''
  return toBalancerProblem({ code, message: messageOf(failure) })
}

/**
 * Returns true if a failed configuration change should raise an alert. It should if the files contain
 * an error, or if SIGHUP or the file watcher triggered the change, since no operator then saw it fail.
 */
function needsAlert(failure: unknown, actor: string): boolean {
  if (actor === 'SIGHUP' || actor === 'watch') return true
  return !hasCode(failure, 'BALANCER_RUNTIME_SOCKET') && !hasCode(failure, 'BALANCER_PLAN_STALE')
}

/**
 * Returns the alert code for a failure. A failure without a specific code is reported as
 * `config-invalid`.
 */
function chooseAlertCode(failure: unknown): BalancerProblem['code'] {
  const { code } = classifyFailure(failure)
  return code === 'template' || code === 'config-refused' ? code : 'config-invalid'
}

/**
 * Returns the error message without any excerpts from the configuration files, because they may contain
 * secrets.
 */
function messageWithoutExcerpts(failure: unknown): string {
  if (!(failure instanceof ConfigError)) return messageOf(failure)
  const problems = failure.problems.map(({ where, message }) =>
    where ? `${where}: ${message}` : message,
  )
  return problems.join('; ')
}

function toReceiptCause({ path, where }: PlanReport['settings'][number]) {
  return { what: 'configuration', configuration: where === undefined ? path : `${path} (${where})` }
}

function buildApplyReport(plan: PlanReport, receipt: Receipt | undefined): ApplyReport {
  if (receipt === undefined) return { plan, isApplied: true }
  const changes = receipt.changes.map(change => ({ ...change, ...reasonFields(change.reason) }))
  return { plan, isApplied: true, receipt: { ...receipt, changes } }
}

/**
 * Returns the paths of the changed settings that take effect immediately, without a restart of the
 * agent.
 */
function listSettingsAppliedWithoutRestart({ settings, restart }: PlanReport): string[] {
  const paths = settings.map(({ path }) => path)
  return paths.filter(path => !restart.some(key => `${path}.`.startsWith(`${key}.`)))
}

function describeOutcome({ receipt, plan }: ApplyReport): string {
  const parts = receipt === undefined ? [] : [`applied, receipt ${receipt.id}`]
  if (plan.services.length > 0) parts.push(`applied to services: ${plan.services.join('; ')}`)
  if (parts.length > 0) return parts.join('; ')
  return plan.settings.length > 0 ? 'applied' : 'no changes were needed'
}
