import { toServiceName } from '../../logs/index.ts'
import {
  buildPreDeploySpec,
  buildScheduledRunSpec,
  placeholderSpec,
  PRE_DEPLOY_SUFFIX,
  type ServiceSpec,
} from '../spec.ts'
import { CommandRun } from './command-run.ts'
import type { SupervisorDeps } from './options.ts'
import type { Runtimes } from './runtimes.ts'

/** Starts, adopts and tracks the one-off commands, which are `pre_deploy` commands and scheduled runs. */
export class CommandRuns {
  /** The scheduled runs that the previous agent started, by service name. */
  readonly adoptedRuns = new Map<string, CommandRun>()
  readonly #runtimes: Runtimes
  readonly #deps: SupervisorDeps
  readonly #onEnded: () => void
  /** The one-off commands that are running, by key, such as `web.predeploy`. */
  readonly #commands = new Map<string, CommandRun>()

  constructor(runtimes: Runtimes, deps: SupervisorDeps, onEnded: () => void) {
    this.#runtimes = runtimes
    this.#deps = deps
    this.#onEnded = onEnded
  }

  all(): CommandRun[] {
    return [...this.#commands.values()]
  }

  listServiceNames(): string[] {
    return [...this.#commands.keys()].map(toServiceName)
  }

  /** Starts a command. Returns undefined if the command is already running. */
  start(spec: ServiceSpec): CommandRun | undefined {
    return this.#commands.has(spec.name) ? undefined : this.#add(spec, 'start')
  }

  /** Adopts the command that the previous agent recorded under `key`. */
  adopt(key: string, configured: readonly ServiceSpec[]): void {
    const name = toServiceName(key)
    const spec = configured.find(spec => spec.name === name) ?? placeholderSpec(name)
    if (key.endsWith(PRE_DEPLOY_SUFFIX)) this.#add(buildPreDeploySpec(spec), 'adopt')
    else this.adoptedRuns.set(name, this.#add(buildScheduledRunSpec(spec), 'adopt'))
  }

  #add(spec: ServiceSpec, how: 'start' | 'adopt'): CommandRun {
    const deps = {
      ...this.#deps,
      log: this.#deps.log.child({ service: spec.name }),
      owner: 'configuration',
    }
    const run = new CommandRun(spec, how, {
      ...deps,
      createRuntime: events => this.#runtimes.create(spec.name, spec, how === 'start', deps, events),
    })
    this.#commands.set(spec.name, run)
    void run.ended.then(() => {
      this.#commands.delete(spec.name)
      this.#onEnded()
    })
    return run
  }
}
