/**
 * Provides the only way to access an application's files (docs/decisions/0073). An application can
 * replace any path in its directories with a symlink at any moment, so checking a path before using it
 * is never safe. Instead, the work is done by a confined program that can't reach any other files, and
 * root only sees that program's input and output.
 */
import { readFileSync, realpathSync } from 'node:fs'
import {
  OOM_SCORES,
  run,
  type RunOptions,
  buildScriptCommand,
  buildOomScorePrefix,
} from '../../../base/tools/index.ts'

const hiddenLocations = new WeakMap<AppDirectory, { path: string; inode: string }>()

/**
 * A directory whose contents an application controls. Code outside this module can't get at its path.
 */
export class AppDirectory {
  /** Makes the type nominal, so that a string or a plain object can't be passed in its place. */
  // oxlint-disable-next-line no-unused-private-class-members
  declare private readonly brand: never

  /**
   * @param path the directory's path. Unless `inode` is given, its parent directories must be writable
   *   only by root.
   * @param inode the expected identity of the directory, as `DEVICE:INODE`. If `path` points to a
   *   different directory by the time it is mounted, the confined program doesn't run.
   */
  constructor(path: string, inode = '') {
    hiddenLocations.set(this, { path, inode })
  }
}

/**
 * Returns the real path of an `AppDirectory`. Only code in `host/volumes` may call this function, and
 * it must use the result only to access the directory itself, never a path inside it.
 */
export function revealPath(directory: AppDirectory): string {
  return hiddenLocations.get(directory)?.path as string
}

/**
 * The capabilities that `tar` needs to read and write files of any owner. `DAC_READ_SEARCH` is left out
 * because it allows opening files by handle, which would let a program reach files outside its sandbox.
 */
const FILE_CAPABILITIES = ['dac_override', 'chown', 'fowner', 'fsetid']

export interface Confinement extends Omit<RunOptions, 'cwd' | 'killSignal'> {
  /**
   * The directories that the program can read, keyed by the path at which it sees them, such as
   * `/files`.
   */
  readonly read?: Readonly<Record<string, AppDirectory>>
  /**
   * Like `read`, but for the directories that the program can also modify. A parent must be listed
   * before its children.
   */
  readonly write?: Readonly<Record<string, AppDirectory>>
  /** Capabilities in addition to `FILE_CAPABILITIES`. */
  readonly capabilities?: readonly string[]
  /**
   * If true, disks that are mounted inside the directories are ignored. By default they cause an error,
   * because the program can't see their files.
   */
  readonly ignoresMounts?: boolean
  /** If true, the program can use the host's network. */
  readonly hasNetwork?: boolean
}

const NAMESPACES = ['--mount', '--pid', '--ipc', '--fork', '--kill-child']
const PATH = '/usr/bin:/usr/sbin:/bin:/sbin:/usr/local/bin'

/**
 * Runs a program in a sandbox that contains only the given directories and `/usr`. The program is
 * killed if this process exits. Requires root, and Linux 5.10 for `nosymfollow`.
 *
 * The program doesn't run as the application's user, because the application could then stop it with a
 * signal or make it dump its memory.
 * @returns the program's standard output, as `run` does
 * @throws ProgramError, or the abort reason of `options.signal`
 */
export async function runConfined(command: readonly string[], options: Confinement): Promise<string> {
  const {
    read = {},
    write = {},
    capabilities = [],
    ignoresMounts = false,
    hasNetwork,
    ...others
  } = options
  const directories = [...Object.values(read), ...Object.values(write)]
  if (!ignoresMounts) for (const directory of directories) assertNoMountInside(directory)
  const mounts = (mode: string, all: typeof read) =>
    Object.entries(all).flatMap(([target, directory]) => [
      mode,
      revealPath(directory),
      hiddenLocations.get(directory)?.inode ?? '',
      target,
    ])
  const script = buildScriptCommand(
    'confine.sh',
    ['-all', ...[...FILE_CAPABILITIES, ...capabilities].map(name => `+${name}`)].join(','),
    hasNetwork ? 'network' : '',
    ...mounts('ro', read),
    ...mounts('rw', write),
    '--',
    ...command,
  )
  // Don't let the program inherit the agent's protection from the OOM killer. Its memory use depends on
  // the application's files, so an application could make it use any amount of memory.
  const prefix = [...buildOomScorePrefix(OOM_SCORES.build), 'setpriv', '--pdeathsig', 'KILL']
  return await run([...prefix, 'unshare', ...NAMESPACES, ...(hasNetwork ? [] : ['--net']), ...script], {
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
