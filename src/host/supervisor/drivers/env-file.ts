import { spawnSync } from 'node:child_process'
import { statSync } from 'node:fs'
import {
  buildRunAsPrefix,
  decodeText,
  readTextFile,
  TEXT_BYTES_MAX,
  assertSize,
  findAccount,
  listNonRootWritableEntries,
  isRoot,
  describeReadFailure,
  parseEnvFile,
  type PathEntry,
  findSystemProgram,
} from '../../../base/tools/index.ts'
import type { ServiceSpec } from '../spec.ts'

/**
 * The timeout for the child process that reads the file. It is needed because the agent is blocked
 * while it waits, and the application's user could suspend that process with a signal.
 */
const READ_MS_MAX = 3_000
const NOBODY = 65_534

/**
 * Reads one of a service's `env_file` files. If a user other than root can change the path, the file
 * isn't read as root, because it could be a link to root's secrets. It is instead read as the service's
 * `user` or, if there is none, as the user who can change the path.
 * @throws an error with a message for the operator, or a file system error
 */
export function readEnvFile(path: string, user: string | undefined): string {
  const stats = statSync(path)
  if (!stats.isFile()) throw new Error('it is not a regular file')
  assertSize(stats.size, TEXT_BYTES_MAX, 'it')
  const foreign = isRoot() ? listNonRootWritableEntries(path) : []
  const [first] = foreign
  if (first === undefined) return readTextFile(path)
  const owned = foreign.find(({ uid }) => uid !== 0)
  const account = user === undefined ? chooseReaderAccount(owned ?? first) : findAccount(user)
  if (account === undefined) throw new Error(`there is no user ${user}`)
  const [file, ...args] = [...buildRunAsPrefix(account), findSystemProgram('dd'), `if=${path}`]
  const { status, stdout, stderr, error } = spawnSync(
    file,
    // `nonblock` is needed in case the file has been replaced by a pipe.
    [...args, 'iflag=nonblock', 'status=none'],
    { env: {}, maxBuffer: TEXT_BYTES_MAX, timeout: READ_MS_MAX, killSignal: 'SIGKILL' },
  )
  if (status === 0 && error === undefined) return decodeText(stdout, path)
  const reason = error?.message ?? stderr.toString().trim().split(': ').at(-1)
  throw new Error(
    `${reason} for user ${account.name}. Muster reads the file as this user, because users other than root can change ${first.path}. ` +
      'Give the user read access to the file, or move it to /etc/muster',
  )
}

/**
 * Chooses the account that reads the `env_file`, given a file or directory in its path that a user
 * other than root can change. Normally that account is the entry's owner. If the owner is root, it is
 * `nobody` instead, running with the entry's group if the entry is group-writable.
 */
function chooseReaderAccount({ uid, gid, sharedWith }: PathEntry) {
  if (uid !== 0)
    return findAccount(String(uid)) ?? { name: String(uid), uid, gid: NOBODY, groups: [NOBODY] }
  const group = sharedWith === 'group' ? gid : NOBODY
  return { name: 'nobody', uid: NOBODY, gid: group, groups: [group] }
}

/**
 * Reads and parses all files in a service's `env_file` setting.
 * @throws an error whose message names the file that couldn't be read
 */
export function readEnvFiles(
  { env_file = [], user, image }: Pick<ServiceSpec, 'env_file' | 'user' | 'image'>,
  world = { readEnvFile },
): NonNullable<ServiceSpec['envFiles']> {
  return env_file.map(path => {
    try {
      // A container's `user` isn't an account on this host.
      const text = world.readEnvFile(path, image === undefined ? user : undefined)
      return { path, variables: parseEnvFile(text, path) }
    } catch (cause) {
      throw new Error(describeReadFailure(path, cause), { cause })
    }
  })
}
