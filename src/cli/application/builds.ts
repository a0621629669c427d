/** Makes, shares and deletes the builds of an application on this host. It runs as root. */
import {
  chmodSync,
  existsSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  statSync,
  utimesSync,
} from 'node:fs'
import { dirname } from 'node:path'
import { findAccount, systemClock, waitForLock, writeFileAtomic } from '../../base/tools/index.ts'
import { type BuildPlan, CODE } from '../../config/application.ts'
import { commandFor, makeServiceSpec, type ServiceSpec } from '../../host/supervisor/index.ts'
import { readRelease, readSaved } from '../../replicas/applications/index.ts'
import { Id, pathsOf, userOf } from '../../replicas/applications/schema.ts'
import { run, type RunOptions } from './programs.ts'

/** The file that marks a build as complete. It has the parts of the plan that later deploys need. */
const DONE = 'build.json'
type Done = Pick<BuildPlan, 'images' | 'assets'>

const LOCK_WAIT_MS = 3_600_000
/** Another deploy may still need files that no release names yet. So the newest of them stay for this long. */
const UNUSED = { keptMs: 3_600_000, max: 3 }

export class Builds {
  readonly paths: ReturnType<typeof pathsOf>
  readonly #stateDir: string
  readonly #application: string
  readonly #user: string
  readonly #options: Pick<RunOptions, 'onLine' | 'signal'>

  constructor(stateDir: string, application: string, options: Pick<RunOptions, 'onLine' | 'signal'>) {
    this.paths = pathsOf(stateDir, application)
    this.#stateDir = stateDir
    this.#application = application
    this.#user = userOf(application)
    this.#options = options
  }

  /** Returns the ids of the complete builds. */
  complete(): string[] {
    return newestFirst(this.paths.builds).filter(id => existsSync(`${this.paths.build(id)}/${DONE}`))
  }

  /**
   * Makes the application's user and folders. Only root and that user can enter them.
   * @returns the folder for the files, and that of an earlier build, whose files need not be sent again
   */
  async prepare(id: string, salt: string): Promise<{ sent: string; previous: string | undefined }> {
    const { folder, data, home, releases, builds } = this.paths
    const user = this.#user
    const account = ['--system', '--user-group', '--no-create-home', '--shell', '/usr/sbin/nologin']
    if (findAccount(user) === undefined) await run(['useradd', ...account, '--home-dir', home, user])
    const sent = `${this.paths.build(id)}/sent`
    await run(['install', '-d', '-m', '711', dirname(folder)])
    chmodSync(this.#stateDir, statSync(this.#stateDir).mode | 0o011)
    await run(['install', '-d', '-m', '750', '-g', user, folder])
    await run(['install', '-d', '-m', '700', '-o', user, '-g', user, data, home])
    await run(['install', '-d', '-m', '755', builds, dirname(sent)])
    await run(['install', '-d', '-m', '700', releases, sent, `${sent}/images`])
    utimesSync(dirname(sent), new Date(), new Date())
    if (!existsSync(this.paths.salt)) await writeFileAtomic(this.paths.salt, salt)
    const others = [...this.complete(), ...newestFirst(builds)].filter(other => other !== id)
    return { sent, previous: others[0] && `${this.paths.build(others[0])}/sent` }
  }

  /** Makes a build from the files that were sent, unless it is complete. @throws ProgramError */
  async make(id: string, { commands, images, assets }: BuildPlan): Promise<void> {
    const folder = this.paths.build(id)
    using _lock = await waitForLock(`${folder}/lock`, LOCK_WAIT_MS, systemClock, this.#options.signal)
    if (existsSync(`${folder}/${DONE}`)) return
    const owner = `${this.#user}:`
    await run(['rm', '-rf', `${folder}/app`, `${folder}/assets`, `${folder}/served`])
    if (existsSync(`${folder}/${CODE}`)) {
      // The files in `sent` are shared with other builds, so the application gets a copy.
      await run(['cp', '-a', '--reflink=auto', `${folder}/${CODE}`, `${folder}/app`])
      await run(['chown', '-hR', owner, `${folder}/app`])
    }
    for (const command of commands) await this.#asUser(command, `${command.command} has failed:`)
    await this.#loadImages(id, images)
    for (const [service, { from, served, image }] of Object.entries(assets)) {
      const own = `${folder}/assets/${service}`
      for (const path of image === undefined ? [own] : [own, served])
        mkdirSync(path, { recursive: true, mode: 0o755 })
      if (image !== undefined) await this.#copyOut(image, from, `${folder}/sent/assets`, served)
      await run(['chown', '-hR', owner, own, ...(image === undefined ? [] : [served])])
      await this.#addFiles(served, own)
    }
    await run(['sync', '-f', folder])
    await writeFileAtomic(`${folder}/${DONE}`, JSON.stringify({ images, assets }))
  }

  /**
   * Makes a complete build ready to run beside the running one. Each gets the assets of the other, because
   * a page of one release can ask the other for its scripts.
   */
  async activate(id: string): Promise<void> {
    const done = this.#doneOf(id)
    if (done === undefined) throw new Error(`the build ${id} is no longer on this host`)
    await this.#loadImages(id, done.images) // `docker image prune` may have removed them
    const [running] = readSaved(this.#stateDir, this.#application).complete
    const other = running && readRelease(this.#stateDir, this.#application, running.release).build
    if (other === undefined || other === id) return
    for (const [service, { served }] of Object.entries(done.assets)) {
      const theirs = this.#doneOf(other)?.assets[service]
      if (theirs === undefined) continue
      await this.#addFiles(`${this.paths.build(other)}/assets/${service}`, served)
      await this.#addFiles(`${this.paths.build(id)}/assets/${service}`, theirs.served)
    }
  }

  /** Deletes the releases, builds and images that the agent no longer names. */
  async prune(): Promise<void> {
    const { complete, offers, databases } = readSaved(this.#stateDir, this.#application)
    const named = [...complete, ...offers].map(({ release }) => release).concat(databases ?? [])
    const { releases, builds } = this.paths
    for (const file of unused(
      releases,
      named.map(id => `${id}.json`),
    ))
      await run(['rm', '-f', `${releases}/${file}`])
    const used = named.flatMap(id => readRelease(this.#stateDir, this.#application, id).build ?? [])
    for (const id of unused(builds, used).filter(name => Id.safeParse(name).success)) {
      for (const image of Object.values(this.#doneOf(id)?.images ?? {}))
        await run(['docker', 'rmi', image]).catch(() => undefined) // it is gone, or a container has it
      await run(['rm', '-rf', `${builds}/${id}/${DONE}`, `${builds}/${id}`])
    }
  }

  #doneOf(id: string): Done | undefined {
    const path = `${this.paths.build(id)}/${DONE}`
    return existsSync(path) ? (JSON.parse(readFileSync(path, 'utf8')) as Done) : undefined
  }

  async #loadImages(id: string, images: Done['images']): Promise<void> {
    const script = 'docker image inspect "$1" >/dev/null 2>&1 || tar -C "$2" -c . | docker load'
    for (const [name, image] of Object.entries(images))
      await run(['sh', '-c', script, 'sh', image, `${this.paths.build(id)}/sent/images/${name}`], {
        ...this.#options,
        failure: `cannot load the image of ${name}:`,
      })
  }

  /**
   * `docker cp` also makes an image's devices and setuid programs, which would make the application root.
   * So it writes to `hidden`, which only root can reach, and `rsync` takes only files and links from there.
   */
  async #copyOut(image: string, from: string, hidden: string, to: string): Promise<void> {
    const container = (await run(['docker', 'create', image, 'true'])).trim()
    try {
      await run(['docker', 'cp', '--follow-link', `${container}:${from}/.`, hidden], {
        failure: 'assets:',
      })
      await run(['rsync', '-rlt', `${hidden}/`, `${to}/`])
    } finally {
      await run(['rm', '-rf', hidden])
      await run(['docker', 'rm', '--volumes', container])
    }
  }

  /** The application can put links into these folders, so root must not copy there. */
  #addFiles(from: string, to: string): Promise<void> {
    const command = ['rsync', '-rlt', '--ignore-existing', `${from}/`, `${to}/`]
    return this.#asUser({ command, cwd: '/', env: {} }, 'cannot copy the assets:')
  }

  async #asUser(step: Pick<ServiceSpec, 'command' | 'cwd' | 'env'>, failure: string): Promise<void> {
    const { file, args, options } = commandFor(
      makeServiceSpec('build', [], { ...step, user: this.#user }),
    )
    await run([file, ...args], { ...this.#options, env: options.env, failure })
  }
}

function newestFirst(folder: string): string[] {
  const names = existsSync(folder) ? readdirSync(folder) : []
  return names.sort((a, b) => changedAtMs(`${folder}/${b}`) - changedAtMs(`${folder}/${a}`))
}

function unused(folder: string, used: readonly string[]): string[] {
  return newestFirst(folder)
    .filter(name => !used.includes(name))
    .filter(
      (name, index) =>
        index >= UNUSED.max || Date.now() > changedAtMs(`${folder}/${name}`) + UNUSED.keptMs,
    )
}

function changedAtMs(path: string): number {
  return statSync(path, { throwIfNoEntry: false })?.mtimeMs ?? 0
}
