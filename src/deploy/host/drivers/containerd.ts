/**
 * Erases the environment variables of deleted containers, which stay in the free pages of containerd's
 * database until it stores something else there. It runs as root.
 */
import { existsSync } from 'node:fs'
import { readFile } from 'node:fs/promises'
import { commandSucceeds } from '../../../base/tools/index.ts'

const SOCKET = '/run/containerd/containerd.sock'
const DATABASE = '/var/lib/containerd/io.containerd.metadata.v1.bolt/meta.db'
const NAMESPACE = 'muster-erase'
/** Two labels fill one page of the database, so they also fit in the gaps between used pages. */
const LABEL = 'x'.repeat(1_800)
const LABELS_PER_STEP = 32

/** Stores labels in a temporary namespace until the secrets are gone, or all free pages have been used. */
export async function overwriteInContainerd(secrets: readonly string[]): Promise<void> {
  // The database escapes punctuation, and a short word may be there by chance.
  const words = secrets.flatMap(secret => secret.match(/[\w-]{8,}/g) ?? [])
  if (words.length === 0 || ![SOCKET, DATABASE].every(path => existsSync(path))) return
  const namespaces = (...args: string[]) => commandSucceeds(['ctr', 'namespaces', ...args])
  const hasSecret = (contents: Buffer) => words.some(word => contents.includes(word))
  const before = await readFile(DATABASE)
  if (!hasSecret(before)) return
  await namespaces('create', NAMESPACE)
  for (let count = 0; count * LABEL.length < before.length; count += LABELS_PER_STEP) {
    const labels = Array.from({ length: LABELS_PER_STEP }, (_, index) => `${count + index}=${LABEL}`)
    if (!(await namespaces('label', NAMESPACE, ...labels)) || !hasSecret(await readFile(DATABASE)))
      break
  }
  await namespaces('remove', NAMESPACE)
}
