/**
 * The only way to an application's files. An application can replace any path in its directories with a symlink at any
 * moment, so no check of a path is safe. Instead, a program works on those files where nothing else can be reached, and
 * root sees only its input and output (docs/decisions/0073).
 */
import { readFileSync, realpathSync } from 'node:fs'
import { assert, run, type RunOptions, scriptCommand } from '../../../base/tools/index.ts'

const paths = new WeakMap<AppDirectory, string>()

/** A directory whose contents an application controls. Code outside this module can't get at its path. */
export class AppDirectory {
  /** The user of the application's processes. Undefined for a container's files, which have many owners. */
  readonly user: string | undefined

  /** @param path only root may be able to change the directories above it */
  constructor(path: string, user: string | undefined) {
    this.user = user
    paths.set(this, path)
  }
}

/** Only this module may call it, and only for the directory itself, never for a path inside. */
export function revealPath(directory: AppDirectory): string {
  return paths.get(directory) as string
}

/** What `tar` needs to read and write files of any owner. `DAC_READ_SEARCH` is absent because it can open files by handle. */
export const FILE_CAPABILITIES = ['dac_override', 'chown', 'fowner', 'fsetid'] as const

export interface Confinement extends Omit<RunOptions, 'cwd' | 'killSignal'> {
  /** Maps paths in the program's view, such as `/files`, to the directories that it can read. */
  readonly read?: Readonly<Record<string, AppDirectory>>
  /** The same for the directories that it can also change. A parent must come before its children. */
  readonly write?: Readonly<Record<string, AppDirectory>>
  /** Default: none for the files of processes, and `FILE_CAPABILITIES` for those of containers. */
  readonly capabilities?: readonly string[]
  /** The program doesn't see disks that are mounted inside a directory. Unless this is true, such a disk is an error. */
  readonly ignoresMounts?: boolean
}

const NAMESPACES = ['--mount', '--pid', '--net', '--ipc', '--fork', '--kill-child']
const PATH = '/usr/bin:/usr/sbin:/bin:/sbin:/usr/local/bin'

/**
 * Runs a program as the owner of some directories, in a view that contains only them and `/usr`. It dies with this
 * process. Needs root, and Linux 5.10 for `nosymfollow`.
 * @returns its standard output, as `run` does
 * @throws ProgramError, or the reason of the signal
 */
export async function runConfined(command: readonly string[], options: Confinement): Promise<string> {
  const { read = {}, write = {}, ignoresMounts = false, ...others } = options
  const directories = [...Object.values(read), ...Object.values(write)]
  const [user, ...otherUsers] = new Set(directories.map(directory => directory.user))
  assert(otherUsers.length === 0, 'a confined program works for one owner')
  if (!ignoresMounts) for (const directory of directories) assertNoMountInside(directory)
  const { capabilities = user === undefined ? FILE_CAPABILITIES : [] } = options
  const mounts = (mode: string, all: typeof read) =>
    Object.entries(all).flatMap(([target, directory]) => [mode, revealPath(directory), target])
  const script = scriptCommand(
    'confine.sh',
    user ?? 'root',
    ['-all', ...capabilities.map(name => `+${name}`)].join(','),
    ...mounts('ro', read),
    ...mounts('rw', write),
    '--',
    ...command,
  )
  return await run(['setpriv', '--pdeathsig', 'KILL', 'unshare', ...NAMESPACES, ...script], {
    failure: 'a file operation failed:',
    ...others,
    env: { ...options.env, PATH, HOME: '/', LC_ALL: 'C' },
    killSignal: 'SIGKILL',
  })
}

/** Lists the mount points that this process sees. */
export function readMountPoints(): string[] {
  const lines = readFileSync('/proc/self/mountinfo', 'utf8').split('\n')
  const unescape = (text: string) =>
    text.replace(/\\([0-7]{3})/g, (_, octal) => String.fromCharCode(Number.parseInt(octal, 8)))
  return lines.map(line => unescape(line.split(' ')[4] ?? ''))
}

function assertNoMountInside(directory: AppDirectory): void {
  const path = realpathSync(revealPath(directory))
  const inside = readMountPoints().find(mountPoint => mountPoint.startsWith(`${path}/`))
  if (inside !== undefined)
    throw new Error(`another disk is mounted at ${inside}. Give that disk a volume of its own`)
}
