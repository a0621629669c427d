import { readFile, stat } from 'node:fs/promises'
import * as http from 'node:http'
import * as https from 'node:https'
import { messageOf } from '../../base/tools/index.ts'
import { getHeader } from './recorder.ts'

/** The request IDs that were collected from the servers' ledgers. */
interface CollectedIds {
  /**
   * The IDs of the executed requests. An ID appears once for each time that its request was executed.
   */
  readonly ids: readonly string[]
  /**
   * False if a ledger could not be read or is full. In that case, a request that appears in no ledger
   * may still have been executed.
   */
  readonly isComplete: boolean
  /** Messages that explain why the result can't be trusted. */
  readonly objections: readonly string[]
  readonly notes: readonly string[]
}

interface LedgerContent {
  /** The IDs of the executed requests, one per line. */
  readonly lines: string
  /**
   * A unique identifier for the ledger, needed because the same ledger can be reached through several
   * paths and URLs. Undefined if the server doesn't send one.
   */
  readonly identity: string | undefined
}

interface Ledger extends LedgerContent {
  /** The path or URL from which the ledger was read. */
  readonly source: string
}

/** The maximum size of a ledger that is read. `muster/ledger` itself stops writing at 64 MiB. */
const LEDGER_BYTES_MAX = 80 * 1024 * 1024
const RESPONSE_MS_MAX = 10_000
/** The line that `muster/ledger` writes when the ledger is full. */
const FULL = '# full'
/** The response header in which `muster/ledger` sends the ledger's identifier. */
const IDENTITY_HEADER = 'x-muster-ledger'

/**
 * Reads the IDs of the requests that servers have executed from their ledgers. A ledger that is given
 * twice, for example by its path and by its URL, is counted once. If a ledger cannot be read, the IDs
 * from the other ledgers are still returned.
 * @param sources paths of ledger files, or URLs of a server's `/.muster/ledger`
 */
export async function collectExecutedIds(
  sources: readonly string[],
  { insecure = false }: { insecure?: boolean } = {},
): Promise<CollectedIds> {
  const ledgers: Ledger[] = []
  const objections: string[] = []
  const notes: string[] = []
  for (const source of sources) {
    let ledger: Ledger
    try {
      const isUrl = /^https?:\/\//.test(source)
      ledger = {
        source,
        ...(isUrl ? await fetchLedger(source, insecure) : await readLedgerFile(source)),
      }
    } catch (failure) {
      const advice = "If its server has stopped, pass the ledger's file instead of its URL"
      objections.push(`the ledger ${source} cannot be read: ${messageOf(failure)}. ${advice}`)
      continue
    }
    if (ledger.lines.split('\n').includes(FULL))
      objections.push(`the ledger ${source} is full, so later requests are missing from it`)
    const index = ledgers.findIndex(known => isSameLedger(known, ledger))
    const known = ledgers[index]
    if (known === undefined) {
      const copy = ledgers.find(({ lines }) => lines === ledger.lines && lines !== '')
      if (copy !== undefined)
        notes.push(`${sameLinesText(copy, ledger)}; if they are the same ledger, pass it only once`)
      ledgers.push(ledger)
      continue
    }
    if (known.identity === undefined || ledger.identity === undefined)
      objections.push(
        `${sameLinesText(known, ledger)} and were counted as one ledger; pass each ledger only once`,
      )
    else notes.push(`${known.source} and ${source} are the same ledger, so it is counted only once`)
    // The same ledger was read twice. Keep the longer copy, because the server may have added lines
    // between the two reads.
    if (ledger.lines.length > known.lines.length) ledgers[index] = ledger
  }
  const ids = ledgers
    .flatMap(({ lines }) => lines.split('\n'))
    .filter(line => line !== '' && line !== FULL)
  return { ids, isComplete: objections.length === 0, objections, notes }
}

function sameLinesText(ledger: Ledger, other: Ledger): string {
  return `the ledgers ${ledger.source} and ${other.source} have the same lines in the same order`
}

/**
 * Returns true if two ledgers are the same. They are compared by identifier or, if either has none, by
 * their lines.
 */
function isSameLedger(ledger: Ledger, other: Ledger): boolean {
  if (ledger.identity === undefined || other.identity === undefined)
    return ledger.lines === other.lines && ledger.lines !== ''
  const hasGrown = ledger.lines.startsWith(other.lines) || other.lines.startsWith(ledger.lines)
  return ledger.identity === other.identity && hasGrown
}

async function readLedgerFile(path: string): Promise<LedgerContent> {
  const { size, dev, ino, birthtimeNs } = await stat(path, { bigint: true })
  if (size > LEDGER_BYTES_MAX) throw new Error('it is too large')
  return { lines: await readFile(path, 'utf8'), identity: `file ${dev}-${ino}-${birthtimeNs}` }
}

function fetchLedger(url: string, insecure: boolean): Promise<LedgerContent> {
  const options = { agent: false as const, timeout: RESPONSE_MS_MAX }
  return new Promise((resolve, reject) => {
    const request = url.startsWith('https:')
      ? https.request(url, { ...options, rejectUnauthorized: !insecure })
      : http.request(url, options)
    request.on('response', response => {
      const chunks: Buffer[] = []
      let bytes = 0
      response.on('data', (chunk: Buffer) => {
        bytes += chunk.length
        if (bytes > LEDGER_BYTES_MAX) request.destroy(new Error('it is too large'))
        else chunks.push(chunk)
      })
      response.on('error', reject)
      response.on('end', () => {
        const identity = getHeader(response, IDENTITY_HEADER)
        if (response.statusCode === 200) resolve({ lines: Buffer.concat(chunks).toString(), identity })
        else reject(new Error(`status ${response.statusCode}`))
      })
    })
    request.on('timeout', () => request.destroy(new Error('no response in time')))
    request.on('error', reject)
    request.end()
  })
}
