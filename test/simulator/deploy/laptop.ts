/**
 * Simulates the user's machine, which plans and runs the release switch with the real code of
 * `muster deploy`. SSH and `muster receive` are simulated.
 */
import { messageOf, sleep } from '../../../src/base/tools/index.ts'
import { runReleaseSwitch } from '../../../src/deploy/drivers/switch.ts'
import { type HostCallContext, runOnEachHost, type Output } from '../../../src/deploy/drivers/work.ts'
import { planReleaseSwitch, type SwitchMember } from '../../../src/deploy/plan/switch.ts'
import { APP, type Host, type Job, keyOf, type Fleet, releaseOf } from './host.ts'

const SILENT: Output = {
  wording: { application: APP, file: '', fileOption: '', manual: '' },
  say() {},
  progress() {},
  sanitize: text => text,
  remark() {},
}

export class Laptop {
  readonly ctrlC = new AbortController()
  hasSsh = true
  readonly #fleet: Fleet

  constructor(fleet: Fleet) {
    this.#fleet = fleet
  }

  /**
   * Deploys a release to `hosts`. If another deploy overtakes this one, it makes a new plan and
   * retries.
   * @returns the outcome or the error message
   */
  async deploy(id: string, hosts: readonly Host[], isBack = false): Promise<string> {
    const offer = { release: id, user: 'ada', keepsDatabases: isBack }
    const pace = { atOnce: 1 + this.#fleet.random.below(2) }
    const connectionTo = (label: string) => ({
      call: (_: string, verb: string, request: object) =>
        this.#call(hosts.find(({ name }) => name === label) as Host, verb, request),
    })
    const work = {
      application: APP,
      output: SILENT,
      signal: this.ctrlC.signal,
      connectionTo,
    } as HostCallContext
    try {
      for (let tries = 0; tries < 3; tries++) {
        await this.#store(hosts)
        const members = await Promise.all(hosts.map(host => this.#memberOf(host)))
        const input = planReleaseSwitch(members, offer, () => releaseOf(id))
        const outcome = input === undefined ? 'unchanged' : await runReleaseSwitch(input, pace, work)
        if (outcome !== 'overtaken') return outcome
      }
      return 'overtaken'
    } catch (failure) {
      return messageOf(failure)
    }
  }

  /**
   * Simulates the build and the copying of files. One host builds the release and the others get the
   * files from it, so each host depends on the builder until it has the files.
   */
  async #store(hosts: readonly Host[]): Promise<void> {
    const builder = hosts[this.#fleet.random.below(hosts.length)] as Host
    await this.#call(builder, 'build')
    await runOnEachHost(
      hosts.map(own => ({ host: own.name, own })),
      async ({ own }) => {
        await this.#call(builder, 'readTree')
        await this.#call(own, 'endTree')
        await this.#call(own, 'store')
      },
    )
  }

  async #memberOf(host: Host): Promise<SwitchMember> {
    const { cluster, hosts } = this.#fleet
    const application = (await this.#reach(host)).report()
    const agent = {
      node: host.name,
      isBalancer: host === hosts[0],
      wallMs: cluster.clock.wallMs(),
      application,
      releases: [],
    }
    return { label: host.name, agent }
  }

  async #call(host: Host, verb: string, given: object = {}): Promise<unknown> {
    const request = given as Job['deploy'] & Parameters<Host['begin']>[0]
    const { cluster, jobs, step } = this.#fleet
    step(`the laptop asks ${host.name}: ${verb}`)
    const application = await this.#reach(host)
    const job = jobs.find(({ record }) => record.state.id === request.id)
    switch (verb) {
      case 'offer':
        host.releases.add(request.release)
        await application.recordOffer({ ...request, atMs: cluster.clock.wallMs() })
        return host.offered.add(keyOf(request))
      case 'begin':
        return host.begin(request)
      case 'interrupt':
        return job?.interrupt.abort()
      case 'follow':
        while (job?.lives()) await sleep(cluster.clock, 1_000)
        return { end: 'agent-killed', ...job?.record.report() }
      default:
        return { outcomes: [] }
    }
  }

  async #reach(host: Host) {
    const { cluster, random } = this.#fleet
    await sleep(cluster.clock, random.below(200))
    if (!this.hasSsh || host.agent === undefined || host.faults.frozen > 0)
      throw new Error('SSH has failed')
    return host.agent.application
  }
}
