/**
 * Builds the file trees that make up a release, and copies them to the hosts through the user's
 * machine.
 */
import { randomBytes } from 'node:crypto'
import { mkdirSync, rmSync } from 'node:fs'
import { join } from 'node:path'
import { toImageName } from '../../application/index.ts'
import { formatBytes, JobQueue, messageOf, run, type RunOptions } from '../../base/tools/index.ts'
import type { Build, ReleaseUpload, StepOf } from '../plan/steps.ts'
import { copyTree, LocalTree, type TreeReceiver, type TreeSender } from '../protocol/drivers/tree.ts'
import type { RequestFor } from '../protocol/operations.ts'
import type { Agent } from '../protocol/survey.ts'
import { callHost, type CommandContext } from './work.ts'

/** The names of the file trees that each host already has, keyed by host label. */
export type TreesByHost = Readonly<Record<string, Pick<Agent, 'trees'> | undefined>>

const UPLOADS_AT_ONCE = 4

export class Trees {
  /** The names of the trees that this command has built. */
  readonly built: string[] = []
  readonly #work: CommandContext
  readonly #local = new Map<string, TreeSender>()
  readonly #prepared = new Set<string>()
  readonly #uploads = new JobQueue(UPLOADS_AT_ONCE)

  constructor(work: CommandContext) {
    this.#work = work
  }

  /**
   * Registers a file tree on the user's machine, so that it can be uploaded to hosts.
   * @returns The tree's name, which is the prefix followed by the tree's digest.
   */
  add(prefix: string, tree: LocalTree): string {
    const name = `${prefix}.${tree.digest}`
    this.#local.set(name, tree)
    return name
  }

  async build(
    host: string,
    input: Build,
    holders: TreesByHost,
    onLine: (line: string) => void,
  ): Promise<void> {
    const { output } = this.#work
    await this.#prepareHost(host, input)
    await this.#sendMissingTrees(host, [input.code], holders)
    const startMs = performance.now()
    output.progress('building', host)
    const { tree } = await callHost(this.#work, host, 'build', input, {
      onLine: line => {
        output.progress(`building: ${line}`, host)
        onLine(line)
      },
    })
    if (!tree.startsWith(`${input.prefix}.`))
      throw new Error('the host returned a build with an unexpected name')
    if (input.commands.length > 0)
      output.say(`built in ${((performance.now() - startMs) / 1_000).toFixed(1)} s`, host)
    this.built.push(tree)
  }

  async buildImage(step: StepOf<'build-image'>, onLine: (line: string) => void): Promise<void> {
    const { application, output, signal } = this.#work
    // Give each build a unique tag, because two builds of the same sources can produce different
    // images.
    const prefix = step.input.prefix + randomBytes(6).toString('hex')
    const cwd = join(this.#work.directory, 'code')
    const directory = join(this.#work.directory, prefix)
    output.say(`building the image of ${step.service} for ${step.platform}`)
    await buildImage(step, toImageName(application, `${prefix}.`) ?? '', directory, {
      cwd,
      signal,
      onLine: line => {
        output.progress(line)
        onLine(line)
      },
    })
    this.built.push(this.add(prefix, new LocalTree(directory)))
  }

  /**
   * Copies a release to a host, and has the host's agent validate it. The running services aren't
   * affected.
   */
  async deliverRelease(host: string, delivery: ReleaseUpload, holders: TreesByHost): Promise<void> {
    const { output, signal } = this.#work
    const { trees = [], standbyTrees = [] } = delivery.release
    await this.#prepareHost(host, delivery)
    await this.#sendMissingTrees(host, [...trees, ...standbyTrees], holders)
    let { assets } = delivery
    // Also send the assets of earlier releases, because pages that are already open in a browser may
    // request them from a new host. The deploy continues even if this fails.
    await this.#sendMissingTrees(
      host,
      assets.flatMap(({ earlier }) => earlier ?? []),
      holders,
    ).catch(failure => {
      signal.throwIfAborted()
      output.remark({ code: 'assets-missing', host, problem: messageOf(failure) })
      assets = assets.map(each => ({ ...each, earlier: undefined }))
    })
    await callHost(this.#work, host, 'store', { ...delivery, assets })
  }

  async #prepareHost(host: string, { salt, isClean }: RequestFor<'prepare'>): Promise<void> {
    if (!this.#prepared.has(host)) await callHost(this.#work, host, 'prepare', { salt, isClean })
    this.#prepared.add(host)
  }

  async #sendMissingTrees(host: string, trees: readonly string[], holders: TreesByHost): Promise<void> {
    for (const tree of new Set(trees)) {
      const others = Object.keys(holders).filter(label => holders[label]?.trees.includes(tree))
      if (others.includes(host)) continue
      const bytes = await this.#uploads.run(() => this.#copy(tree, host, others))
      this.#work.output.progress(`sent ${formatBytes(bytes)}`, host)
    }
  }

  /**
   * Copies a directory tree, such as the code or a build, to `host`. The source is the user's machine
   * if it has the files. Otherwise the hosts in `others` are tried in turn, because any of them may be
   * unreachable or have a damaged file.
   * @returns The number of bytes sent.
   */
  async #copy(tree: string, host: string, others: readonly string[]): Promise<number> {
    const { output, signal } = this.#work
    const local = this.#local.get(tree)
    const onProgress = (share: number) => output.progress(`sending, ${Math.round(share * 100)}%`, host)
    let problem: unknown = new Error(`no host has the files ${tree}`)
    for (const sender of local ? [local] : others.map(other => this.#createSender(other, tree)))
      try {
        return await copyTree(sender, this.#createReceiver(host, tree), onProgress)
      } catch (failure) {
        signal.throwIfAborted()
        problem = failure
      }
    throw problem
  }

  #createSender(host: string, tree: string): TreeSender {
    const rethrowWithHost = (cause: unknown) => {
      throw new Error(`cannot get the release from ${host}: ${messageOf(cause)}`, { cause })
    }
    return {
      list: () =>
        callHost(this.#work, host, 'listTree', { tree }).then(
          ({ payload }) => payload,
          rethrowWithHost,
        ),
      read: ranges =>
        callHost(this.#work, host, 'readTree', { tree, ranges }).then(
          ({ payload }) => payload,
          rethrowWithHost,
        ),
    }
  }

  #createReceiver(host: string, tree: string): TreeReceiver {
    return {
      begin: async payload =>
        (await callHost(this.#work, host, 'beginTree', { tree, payload })).batches,
      write: (ranges, payload) => callHost(this.#work, host, 'writeTree', { tree, ranges, payload }),
      end: () => callHost(this.#work, host, 'endTree', { tree }),
    }
  }
}

/**
 * Builds a Docker image and unpacks it into a directory. Unchanged layers keep their file names there,
 * so only new layers have to be uploaded. Docker on the user's machine keeps a tag only for the latest
 * image of each platform, as a build cache.
 * @throws ProgramError
 */
async function buildImage(
  { service, platform, input }: StepOf<'build-image'>,
  name: string,
  directory: string,
  options: RunOptions,
): Promise<void> {
  const { dockerfile, context, target, args, isClean } = input
  const latest = name.replace(/:\w+$/, `:${platform.replace('/', '-')}`)
  const flags = [
    ['--platform', platform, '--tag', name, '--tag', latest, '--file', dockerfile],
    isClean ? ['--no-cache'] : [],
    target === undefined ? [] : ['--target', target],
    ...Object.entries(args).map(([key, value]) => ['--build-arg', `${key}=${value}`]),
  ]
  const failure = `the image of ${service} failed to build for ${platform}:`
  await run(['docker', 'build', ...flags.flat(), context], { ...options, failure })
  mkdirSync(directory, { recursive: true })
  await run(['docker', 'save', '--output', `${directory}.tar`, name], options)
  await run(['docker', 'rmi', name], options)
  await run(['tar', '-xf', `${directory}.tar`, '-C', directory], options)
  rmSync(`${directory}.tar`)
}
