/**
 * The only way to an application's files. An application can replace any path in its directories with a symlink at any
 * moment, so no check of a path is safe. Instead, a program works on those files where nothing else can be reached, and
 * root sees only its input and output (docs/decisions/0073).
 */
import { readFileSync, realpathSync } from 'node:fs'
import {
  OOM_SCORES,
  run,
  type RunOptions,
  scriptCommand,
  withOomScore,
} from '../../../base/tools/index.ts'

const places = new WeakMap<AppDirectory, { path: string; inode: string }>()

/** A directory whose contents an application controls. Code outside this module can't get at its path. */
export class AppDirectory {
  /** Makes the type nominal, so that no string or plain object passes for it. */
  declare private readonly brand: never

  /**
   * @param path unless `inode` is given, only root may be able to change the directories above it
   * @param inode `DEVICE:INODE`. If the path leads elsewhere by the time it is mounted, no program runs
   */
  constructor(path: string, inode = '') {
    places.set(this, { path, inode })
  }
}

/** Only this module may call it, and only for the directory itself, never for a path inside. */
export function revealPath(directory: AppDirectory): string {
  return places.get(directory)?.path as string
}

/** The capabilities that `tar` needs to read and write files of any owner. `DAC_READ_SEARCH` is absent because it can open files by handle. */
const FILE_CAPABILITIES = ['dac_override', 'chown', 'fowner', 'fsetid']

export interface Confinement extends Omit<RunOptions, 'cwd' | 'killSignal'> {
  /** Maps paths in the program's view, such as `/files`, to the directories that it can read. */
  readonly read?: Readonly<Record<string, AppDirectory>>
  /** The same for the directories that it can also change. A parent must come before its children. */
  readonly write?: Readonly<Record<string, AppDirectory>>
  /** Capabilities in addition to `FILE_CAPABILITIES`. */
  readonly capabilities?: readonly string[]
  /** The program doesn't see disks that are mounted inside a directory. Unless this is true, such a disk is an error. */
  readonly ignoresMounts?: boolean
}

const NAMESPACES = ['--mount', '--pid', '--net', '--ipc', '--fork', '--kill-child']
const PATH = '/usr/bin:/usr/sbin:/bin:/sbin:/usr/local/bin'

/**
 * Runs a program in a view that contains only some directories and `/usr`. It dies with this process. It doesn't run as
 * the application's user, because the application could then stop it with a signal, or make it dump its memory.
 * Needs root, and Linux 5.10 for `nosymfollow`.
 * @returns its standard output, as `run` does
 * @throws ProgramError, or the reason of the signal
 */
export async function runConfined(command: readonly string[], options: Confinement): Promise<string> {
  const { read = {}, write = {}, capabilities = [], ignoresMounts = false, ...others } = options
  const directories = [...Object.values(read), ...Object.values(write)]
  if (!ignoresMounts) for (const directory of directories) assertNoMountInside(directory)
  const mounts = (mode: string, all: typeof read) =>
    Object.entries(all).flatMap(([target, directory]) => [
      mode,
      revealPath(directory),
      places.get(directory)?.inode ?? '',
      target,
    ])
  const script = scriptCommand(
    'confine.sh',
    ['-all', ...[...FILE_CAPABILITIES, ...capabilities].map(name => `+${name}`)].join(','),
    ...mounts('ro', read),
    ...mounts('rw', write),
    '--',
    ...command,
  )
  // An application decides how much memory the program needs, so it must not inherit the agent's protection.
  const prefix = [...withOomScore(OOM_SCORES.build), 'setpriv', '--pdeathsig', 'KILL']
  return await run([...prefix, 'unshare', ...NAMESPACES, ...script], {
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
