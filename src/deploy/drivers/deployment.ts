/**
 * Runs one command, such as a deploy or a restore, against the real hosts. It owns the SSH connections,
 * and executes each kind of step in the plan.
 */
import { join } from 'node:path'
import { type ApplicationSpec, toHostLabel } from '../../application/index.ts'
import { assert, joinNames, messageOf } from '../../base/tools/index.ts'
import { describeTransfers } from '../../balancer/drain/sentences.ts'
import { listNewSinglePoints } from '../../replicas/applications/index.ts'
import { type Facts, type Intent, labelsOf, filterMembers } from '../plan/facts.ts'
import { judgeShortage, listMinimums } from '../plan/scale.ts'
import { mayReceiveSecret, type Secret } from '../plan/secrets.ts'
import { type Note, releaseText } from '../plan/sentences.ts'
import { buildSite, listRemovedHostIps, type Site } from '../plan/site.ts'
import { rolloutText } from '../plan/step-text.ts'
import { transferText } from '../plan/transfer.ts'
import type { SiteAccess, Step, StepOf, Stop, Transfer } from '../plan/steps.ts'
import { runWithBuildProgress } from './build-progress.ts'
import { CleanupError, type Outcome, type DeployDriver } from './execute.ts'
import {
  reconfigureAgent,
  connectTunnels,
  installOnHosts,
  installWireGuard,
  joinCluster,
} from './install.ts'
import { createInitialFacts, observe } from './observe.ts'
import { makeSecondCopy, runRemovalSteps } from './removals.ts'
import { withRuntimes } from './runtimes.ts'
import { Session } from './session.ts'
import { collectSource, openProject } from './source.ts'
import { Connection } from './ssh.ts'
import { type RolloutOptions, runReleaseSwitch } from './switch.ts'
import { backUpBeforeChange, stageAndVerifyVolumes, stageBeforeStop } from './volume-staging.ts'
import { type TreesByHost, Trees } from './trees.ts'
import { checkSiteFromOutside } from './site-check.ts'
import { probeBalancerPorts } from './outside-probes.ts'
import { callHost, runOnEachHost, type Output, type CommandContext } from './work.ts'

/**
 * The kinds of step that don't change a host's system setup, so the facts that were observed about the
 * hosts can be reused afterwards.
 */
const RELEASE_STEP_KINDS: readonly Step['kind'][] = [
  'public-ips',
  'build',
  'build-image',
  'take-site',
  'store',
  'backups',
  'back-up',
  'second-copy',
  'stage',
  'stop',
  'stage-stopped',
  'swap',
  'switch',
]

export class Deployment implements DeployDriver, Disposable {
  /** The steps that have been started so far. */
  readonly begun: Step[] = []
  /**
   * The volumes whose contents this command has already replaced, each with the ID of the snapshot that
   * holds the old contents. A later failure doesn't undo these replacements.
   */
  readonly swapped: (Transfer & { readonly replacedId: string | undefined })[] = []
  readonly notes: Note[] = []
  readonly #session = new Session()
  readonly #work: Omit<CommandContext, 'signal'> & { signal: AbortSignal }
  readonly #pace: RolloutOptions
  readonly #trees: Trees
  #connections: Map<string, Connection | Error> | undefined
  /** True if this command is continuing without one of the application's hosts. */
  #isMissingHost = false
  #site: Site | undefined
  #facts = createInitialFacts()
  #buildInfo = { commit: '', subject: '', user: '' }

  constructor(application: string, pace: RolloutOptions, output: Output, signal: AbortSignal) {
    const connectionTo = (host: string) => {
      const connection = this.#connections?.get(host)
      if (connection instanceof Connection) return connection
      throw connection
    }
    this.#work = {
      application,
      output,
      signal,
      directory: this.#session.directory,
      connectionTo,
      mayReceive: (host, secret) => this.#mayReceive(host, secret),
    }
    this.#pace = pace
    this.#trees = new Trees(this.#work)
  }

  /**
   * Collects the application's code from the current directory.
   * @returns The source, and the application with its runtimes resolved.
   * @throws DeployRefusedError, ProgramError
   */
  async readSource(
    application: ApplicationSpec,
    applicationFiles: readonly string[],
    isDirty: boolean,
  ) {
    const codeDirectory = join(this.#session.directory, 'code')
    const { code, secrets, source } = await collectSource(application, {
      directory: codeDirectory,
      applicationFiles,
      isDirty,
    })
    for (const [part, tree] of [['code', code], ['app', code], ...secrets] as const)
      this.#trees.add(part, tree)
    return {
      source,
      application: await withRuntimes(application, openProject(codeDirectory), this.#work.signal),
    }
  }

  async observe(intent: Intent): Promise<Facts> {
    this.#work.output.progress('asking the hosts')
    // Observing can already send the credentials of `backup.repository`.
    this.#site = buildSite(intent, this.#facts)
    if (intent.kind === 'deploy')
      this.#buildInfo = {
        commit: intent.source.commit,
        subject: intent.source.subject,
        user: intent.user,
      }
    const wanted = intent.application.hosts.map(({ destination }) => destination)
    this.#connections ??= await this.#session.connectAll(
      wanted.filter(host => intent.kind === 'restore' || !intent.skipped.includes(toHostLabel(host))),
    )
    const hosts = RELEASE_STEP_KINDS.includes(this.begun.at(-1)?.kind ?? 'install')
      ? this.#facts.hosts
      : []
    this.#facts = await observe(
      intent,
      { ...this.#facts, hosts, built: [...this.#trees.built] },
      this.#work,
      label => this.#connectToFormerHost(label, wanted),
    )
    this.#site = buildSite(intent, this.#facts)
    this.#isMissingHost ||= listRemovedHostIps(this.#site).length > 0
    return this.#facts
  }

  note(note: Note): void {
    this.notes.push(note)
    if (note.code === 'hosts-skipped') this.#isMissingHost = true
    this.#work.output.remark(note)
  }

  ignoreInterrupt(): void {
    const { signal, output } = this.#work
    signal.addEventListener('abort', () =>
      output.say(
        'waiting for the application to start again before exiting. Pressing Ctrl-C again may leave the application stopped',
      ),
    )
    this.#work.signal = new AbortController().signal
  }

  async run(steps: readonly Step[]): Promise<Outcome | 'overtaken' | undefined> {
    this.#work.signal.throwIfAborted()
    this.begun.push(...steps)
    const work = this.#work
    const trees = this.#trees
    const { hosts } = this.#facts
    const stepsOfKind = <Kind extends Step['kind']>(...kinds: Kind[]) =>
      steps.filter((step): step is StepOf<Kind> => kinds.some(kind => kind === step.kind))
    const holders = Object.fromEntries(filterMembers(hosts).map(({ label, agent }) => [label, agent]))
    const formerHosts = this.#facts.former.flatMap(({ found }) => found ?? [])
    await installOnHosts(stepsOfKind('install'), [...hosts, ...formerHosts], work)
    await runOnEachHost(stepsOfKind('tunnel-key'), step => installWireGuard(step, work))
    await connectTunnels(stepsOfKind('tunnel'), hosts, work)
    // These steps restart the host's agent with a handover. Run them on one host at a time, so that at
    // least one load balancer always has a running agent.
    for (const step of stepsOfKind('renew-join', 'promote', 'demote'))
      await runOnEachHost([step], () => reconfigureAgent(step, work))
    await runOnEachHost(stepsOfKind('first-balancer', 'join'), step => joinCluster(step, hosts, work))
    await runOnEachHost(stepsOfKind('public-ips'), step => this.#setPublicIps(step))
    for (const step of stepsOfKind('copy')) await this.#copyOtherApplication(step)
    if (stepsOfKind('build', 'build-image').length > 0)
      await runWithBuildProgress(
        this.#buildInfo,
        labelsOf(filterMembers(hosts).filter(({ agent }) => agent.isBalancer)),
        work,
        async onLine => {
          await this.#build(stepsOfKind('build'), holders, onLine)
          for (const step of stepsOfKind('build-image')) await trees.buildImage(step, onLine)
        },
      )
    await runOnEachHost(stepsOfKind('take-site'), ({ host, input }) =>
      trees.build(host, input, holders, () => {}),
    )
    await runOnEachHost(stepsOfKind('store'), ({ host, input }) =>
      trees.deliverRelease(host, input, holders),
    )
    // Set up backups on one host at a time, so that two hosts don't both create the repository.
    for (const { host, checks, input } of stepsOfKind('backups'))
      await runOnEachHost([host], () => callHost(work, host, 'setBackups', { ...input, checks }))
    await runOnEachHost(stepsOfKind('revoke'), ({ host, input: settings }) =>
      callHost(work, host, 'setBackups', { settings, checks: false }),
    )
    await runOnEachHost(stepsOfKind('keep-copy'), ({ host, volume, generation }) =>
      callHost(work, host, 'keepCopy', { volume, generation }),
    ).catch(failure =>
      work.output.say(
        `warning: could not take a snapshot of the other copy, so it is kept as an unused volume: ${messageOf(failure)}`,
      ),
    )
    await runRemovalSteps(steps, work).catch((cause: unknown) => {
      throw new CleanupError(messageOf(cause), { cause })
    })
    for (const step of stepsOfKind('second-copy'))
      await runOnEachHost([step], () => makeSecondCopy(step, holders[step.host]?.ip, work))
    await runOnEachHost(stepsOfKind('back-up'), step => backUpBeforeChange(step, work))
    for (const step of stepsOfKind('stage')) await stageBeforeStop(step, work)
    for (const step of stepsOfKind('stop')) await this.#stopApplication(step)
    for (const step of stepsOfKind('stage-stopped'))
      if (!(await this.#stageVolumesWhileStopped(step))) return 'failed'
    for (const step of stepsOfKind('swap')) await this.#swapVolumes(step)
    const [last] = stepsOfKind('switch')
    return last && (await this.#switchRelease(last))
  }

  /** Checks from the user's machine that the site responds. See `checkSiteFromOutside`. */
  checkSite(access: SiteAccess, isRepeat: boolean) {
    return checkSiteFromOutside(access, { isRepeat, lacksHost: this.#isMissingHost }, this.#work)
  }

  /**
   * Waits until the services have reached their `scale.min`, and reports those that haven't. Never rejects.
   * @returns False if the command must fail because of that.
   */
  async checkReplicas(): Promise<boolean> {
    const intent = this.#site?.intent
    const host = this.#chooseHostToAsk()
    if (intent === undefined || intent.kind === 'remove' || host === undefined) return true
    const minimums = listMinimums(intent)
    if (minimums && Object.keys(minimums).length === 0) return true
    const work = this.#work
    work.output.progress('counting the replicas')
    try {
      const { shortages } = await callHost(work, host, 'awaitReplicas', { minimums: minimums ?? {} })
      const notes = shortages.map(shortage => judgeShortage(intent, shortage))
      for (const note of notes) this.note(note)
      return !notes.some(({ isError }) => isError)
    } catch (failure) {
      work.output.say(`warning: could not count the replicas: ${messageOf(failure)}`, host)
      return true
    }
  }

  /**
   * Asks one host, preferably a load balancer, for the volumes on all hosts. Returns undefined if the
   * request fails.
   */
  async listVolumes() {
    const host = this.#chooseHostToAsk()
    if (host === undefined) return undefined
    return await callHost(this.#work, host, 'volumes', {}).catch(() => undefined)
  }

  /**
   * Runs the `prune` operation, which deletes old releases, on the given hosts. Never rejects, because
   * a failure is only reported as a note.
   */
  async pruneReleases(hosts = labelsOf(filterMembers(this.#facts.hosts))): Promise<void> {
    const pruneOn = (host: string) => callHost(this.#work, host, 'prune', {}, { signal: undefined })
    await runOnEachHost(hosts, pruneOn).catch(failure =>
      this.note({ code: 'not-pruned', problem: messageOf(failure) }),
    )
  }

  [Symbol.dispose](): void {
    this.#session[Symbol.dispose]()
  }

  /**
   * Connects to a host that is no longer in `muster.yaml`. Only its label is recorded, so this tries the
   * users of the other hosts, and then the default user.
   */
  async #connectToFormerHost(label: string, destinations: readonly string[]): Promise<void> {
    if (this.#connections?.has(label) !== false) return
    const scheme = /^[^:]+:\d+$|\]:\d+$/.test(label) ? 'ssh://' : ''
    const users = destinations.map(each => /^(?:ssh:\/\/)?([^@]*@)/.exec(each)?.[1] ?? '')
    let result: Connection | Error = new Error('this is not a host name')
    for (const user of /^[\w[][\w.:[\]-]*$/.test(label) ? new Set([...users, '']) : []) {
      result = await this.#session
        .connect(scheme + user + label, false)
        .catch((failure: unknown) => failure as Error)
      if (!(result instanceof Error && /Permission denied/.test(result.message))) break
    }
    this.#connections.set(label, result)
  }

  #mayReceive(host: string, secret: Secret, application?: string): boolean {
    return this.#site !== undefined && mayReceiveSecret(this.#site, host, secret, application)
  }

  #chooseHostToAsk(): string | undefined {
    const members = filterMembers(this.#facts.hosts)
    return (members.find(({ agent }) => agent.isBalancer) ?? members[0])?.label
  }

  /**
   * Runs the build steps, and starts and stops the databases that they need. The list of databases is
   * taken from the first step, because it is the same for all builds in a plan.
   */
  async #build(
    steps: readonly StepOf<'build'>[],
    holders: TreesByHost,
    onLine: (line: string) => void,
  ): Promise<void> {
    const work = this.#work
    const trees = this.#trees
    const { databases = [] } = steps[0]?.input ?? {}
    const builtBefore = trees.built.length
    try {
      await runOnEachHost(databases, async ({ host, services, delivery, request }) => {
        work.output.say(`starting ${joinNames(services)} for the build`, host)
        await trees.deliverRelease(host, delivery, holders)
        await callHost(work, host, 'startDatabases', request)
        const { outcomes } = await callHost(work, host, 'settle', {
          services: Object.keys(delivery.release.settings.services),
        })
        const failed = outcomes.filter(({ state }) => state !== 'done')
        if (failed.length > 0) throw new Error(failed.map(rolloutText).join('\n'))
      })
      await runOnEachHost(steps, ({ host, input }) => trees.build(host, input.build, holders, onLine))
    } finally {
      // `hasFailed` makes the hosts reset the new database volumes, so set it only if no build succeeded.
      // A successful build won't run again, so any tables that it created must be kept.
      const hasFailed = trees.built.length === builtBefore
      await runOnEachHost(databases, ({ host }) =>
        callHost(work, host, 'stopDatabases', { hasFailed }, { signal: undefined }),
      ).catch(failure => work.output.say(`warning: after the build, ${messageOf(failure)}`))
    }
  }

  /**
   * Changes a host's public IP addresses. Throws if the host responds at the old address but not at the
   * new one. The failover hook would immediately send the users of all applications to the new address,
   * so a typo in it would cause an outage.
   */
  async #setPublicIps({ host, ips, input }: StepOf<'public-ips'>): Promise<void> {
    const { publicIps, httpPort, httpsPort } =
      filterMembers(this.#facts.hosts).find(({ label }) => label === host)?.agent ?? {}
    const respondsAt = async (all: readonly string[] = []) =>
      (await probeBalancerPorts([{ host, ips: all.slice(0, 1), httpPort, httpsPort }])).some(
        ({ isOpen }) => isOpen,
      )
    if ((await respondsAt(publicIps?.ips)) && !(await respondsAt(ips)))
      throw new Error(
        `this host answers at ${publicIps?.ips[0]}, but not at its new address ${ips[0]}. Open its ports on the new address, or correct public_ip in "hosts"`,
      )
    await callHost(this.#work, host, 'setPublicIps', input)
  }

  /**
   * Copies another application's release to a host. A failure is only reported as a note, because only
   * that application's own deploy could fix the problem, and this deploy must continue.
   */
  async #copyOtherApplication({ host, application, input }: StepOf<'copy'>): Promise<void> {
    const { hosts, neighbors } = this.#facts
    const work: CommandContext = {
      ...this.#work,
      application,
      mayReceive: (to, secret) => this.#mayReceive(to, secret, application),
    }
    assert(input !== undefined, 'a copy comes after the set-up')
    const { packages, delivery, offer } = input
    try {
      if (packages.length > 0) await installOnHosts([{ host, packages }], hosts, work)
      await new Trees(work).deliverRelease(host, delivery, neighbors[application] ?? {})
      if (offer !== undefined) await callHost(work, host, 'offer', offer)
      const what =
        Object.keys(delivery.release.settings.services).length > 0 ? 'runs' : 'has the routes of'
      work.output.say(`${what} ${application}, with ${releaseText({ release: delivery.id })}`, host)
    } catch (failure) {
      work.signal.throwIfAborted()
      this.note({ code: 'neighbour-not-copied', host, application, problem: messageOf(failure) })
    } finally {
      for (const { label } of hosts) work.connectionTo(label).endReceiver(application)
    }
  }

  async #stopApplication({ hosts, isClean, moving, input }: StepOf<'stop'>): Promise<void> {
    const work = this.#work
    const { application, output } = work
    output.say(
      `stopping ${application} on all hosts; it will be down until this command starts it again`,
    )
    await this.#switchToStopped(input)
    await runOnEachHost(hosts, async host => {
      await callHost(work, host, 'vacate', {
        isClean,
        named: input.named,
        keepsFiles: moving.includes(host),
      })
      if (isClean) output.say("all of the application's processes have stopped", host)
    })
  }

  async #switchToStopped(input: Stop): Promise<void> {
    await runOnEachHost(input.deliveries, ({ host, ...delivery }) =>
      this.#trees.deliverRelease(host, delivery, {}),
    )
    if (
      (await runReleaseSwitch(input, { ...this.#pace, ignoresErrors: true }, this.#work)) !== 'complete'
    )
      throw new Error(`${this.#work.application} did not stop on all hosts`)
  }

  /**
   * Stages the new contents of the volumes while the application is stopped.
   * @returns False if staging failed, in which case all volumes are unchanged.
   * @throws Error instead of returning false, if one of the transfers was meant to move files that the
   *   application wrote outside its volumes.
   */
  async #stageVolumesWhileStopped({ transfers, input }: StepOf<'stage-stopped'>): Promise<boolean> {
    const work = this.#work
    try {
      for (const transfer of transfers) work.output.say(transferText(transfer))
      await stageAndVerifyVolumes(transfers, input, work)
      return true
    } catch (failure) {
      await this.#cleanUpAfterVolumeStaging()
      if (transfers.some(({ source }) => source.kind === 'written'))
        throw new Error(
          `${messageOf(failure)}\nNo files were lost. To continue WITHOUT the files that the application wrote, remove their path from muster.yaml and deploy again`,
          { cause: failure },
        )
      work.output.say(work.signal.aborted ? 'interrupted' : messageOf(failure))
      return false
    }
  }

  async #swapVolumes({ transfers, input }: StepOf<'swap'>): Promise<void> {
    this.ignoreInterrupt()
    for (const [host, hostTransfers] of Map.groupBy(transfers, ({ to }) => to)) {
      const volumes = hostTransfers.map(({ volume, source, replacedGeneration: generation }) => ({
        volume,
        generation,
        reason: source.kind === 'copy' ? ('image-change' as const) : ('replaced' as const),
      }))
      const request = { volumes, release: input.release, stop: input.stop }
      await runOnEachHost([host], () => callHost(this.#work, host, 'commit', request))
    }
    await this.#switchToStopped(input)
    const settled = await this.#cleanUpAfterVolumeStaging()
    for (const transfer of transfers) {
      const replaced = settled
        .get(transfer.to)
        ?.replaced.find(({ volume }) => volume === transfer.volume)
      this.swapped.push({ ...transfer, replacedId: replaced?.id })
    }
  }

  /**
   * Waits until the previous release has finished its uploads and downloads, and reports any that were
   * cut off. The deploy is already complete and holds no lock at this point, so waiting never delays a
   * rollback. Never rejects.
   */
  async awaitTransfers(): Promise<void> {
    const work = this.#work
    const awaitOn = async (host: string) => {
      const { cutOff } = await callHost(work, host, 'awaitTransfers', {})
      if (cutOff === 0) return
      work.output.say(
        `warning: stopping the old release cut off ${describeTransfers(cutOff)}. To allow more time, raise the service's stop.transfers`,
        host,
      )
    }
    await Promise.allSettled(labelsOf(filterMembers(this.#facts.hosts)).map(awaitOn))
  }

  /**
   * Runs the `settleVolumes` operation on every host, to clean up after staging or swapping volumes.
   * Never rejects.
   * @returns Each host's response, or undefined for a host where the cleanup failed.
   */
  async #cleanUpAfterVolumeStaging() {
    const work = this.#work
    const settle = (host: string) =>
      callHost(work, host, 'settleVolumes', {}, { signal: undefined }).catch(failure =>
        work.output.say(
          `warning: the cleanup failed, so the next deploy will finish it: ${messageOf(failure)}`,
          host,
        ),
      )
    const hosts = labelsOf(filterMembers(this.#facts.hosts))
    return new Map(await Promise.all(hosts.map(async host => [host, await settle(host)] as const)))
  }

  /**
   * Switches the hosts to the new release. Afterwards, deletes old releases and reports any new single
   * points of failure.
   */
  async #switchRelease({ hosts, input }: StepOf<'switch'>): Promise<Outcome | 'overtaken'> {
    const work = this.#work
    const readSinglePoints = async () =>
      (input.job &&
        (await callHost(work, input.job, 'singlePoints', {}).catch(() => undefined))?.lines) ||
      []
    const linesBefore = await readSinglePoints()
    const outcome = await runReleaseSwitch(input, this.#pace, work)
    if (outcome === 'overtaken' || outcome === 'unknown') return outcome
    // If this fails, the files simply count as data.
    if (outcome !== 'failed')
      await Promise.allSettled(hosts.map(host => callHost(work, host, 'detectRegenerated', {})))
    await this.pruneReleases(hosts)
    const lines = listNewSinglePoints(linesBefore, await readSinglePoints())
    if (lines.length > 0) this.note({ code: 'single-points', lines })
    return outcome
  }
}
