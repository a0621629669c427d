import { buffer } from 'node:stream/consumers'
import { systemHostAccess } from '../../config/index.ts'
import { decodeText, messageOf, UsageError } from '../../base/tools/index.ts'
import { option } from './command-spec.ts'

export const KEY_FILE_OPTION = option(
  '--key-file <FILE>',
  'read the cluster key (and on a load balancer, the balancer key) from this file; use - for standard input',
)

export interface KeyOptions {
  readonly keyFile?: string | undefined
}

/**
 * Reads the file given with `--key-file`, which contains the cluster key and, for a load balancer, the
 * balancer key. Both keys are undefined if the option isn't set.
 * @throws UsageError if the file is unreadable or empty
 */
export async function readKeyFileOption({ keyFile }: KeyOptions) {
  const [key, balancerKey] = keyFile === undefined ? [] : await readKeys(keyFile)
  return { key, balancerKey }
}

/**
 * Reads whitespace-separated keys from a file. Keys aren't accepted on the command line, because every
 * local user could see them there.
 * @param path the file, or `-` for standard input
 * @throws UsageError if the file is unreadable or empty
 */
export async function readKeys(path: string): Promise<string[]> {
  const name = path === '-' ? 'standard input' : path
  try {
    const content =
      path === '-' ? decodeText(await buffer(process.stdin), 'it') : systemHostAccess.readText(path)
    const keys = content.match(/\S+/g)
    if (keys === null) throw new Error('it is empty')
    return keys
  } catch (failure) {
    throw new UsageError(`cannot read a key from ${name}: ${messageOf(failure)}`)
  }
}
