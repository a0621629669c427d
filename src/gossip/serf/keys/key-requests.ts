import { messageOf } from '../../../base/tools/index.ts'
import { tryDecode } from '../../../base/codec/index.ts'
import { decodeBase64 } from './base64.ts'
import type { ReceivedResponse } from '../effects.ts'
import { decodeSerfMessage, encodeSerfMessage, type KeyResponse } from '../messages.ts'
import type { QueryParams } from '../serf-types.ts'

export type KeyOperation = 'install' | 'use' | 'remove' | 'list'

/** The responses of all nodes to a key command. */
export interface KeySummary {
  /** For `list`, the number of nodes that have each key (in base64). Otherwise empty. */
  readonly keys: Readonly<Record<string, number>>
  /** Maps the names of nodes to their errors or messages. */
  readonly messages: Readonly<Record<string, string>>
  /** The number of reachable nodes. */
  readonly nodes: number
  readonly responses: number
  /** The number of responses with an error. */
  readonly errors: number
}

interface Cluster {
  query(params: QueryParams): Promise<AsyncIterable<ReceivedResponse>>
  /** The number of reachable members, including this node. */
  memberCount(): number
}

/** Sends key queries to all members. Queries that change the keys run one at a time. */
export class KeyRequests {
  readonly #cluster: Cluster
  #lastChange: Promise<unknown> = Promise.resolve()

  constructor(cluster: Cluster) {
    this.#cluster = cluster
  }

  /**
   * Sends a key query to all members, and resolves once all have responded or the query's deadline has
   * passed. Never rejects.
   * @param key the key in base64, or an empty string for `list`
   * @returns a summary of the responses, whose `error` is empty if every member reported success
   */
  send(operation: KeyOperation, key = ''): Promise<KeySummary & { readonly error: string }> {
    if (operation === 'list') return this.#send(operation, key)
    const change = this.#lastChange.then(() => this.#send(operation, key))
    this.#lastChange = change
    return change
  }

  async #send(operation: KeyOperation, key: string): Promise<KeySummary & { readonly error: string }> {
    const keys = new Map<string, number>()
    const messages = new Map<string, string>()
    let nodes = 0
    let responses = 0
    let errors = 0
    let error = ''
    try {
      const payload = encodeSerfMessage({ type: 'keyRequest', key: decodeBase64(key) })
      const name = operation === 'list' ? '_serf_list-keys' : `_serf_${operation}-key`
      const answers = await this.#cluster.query({ name, payload })
      nodes = this.#cluster.memberCount()
      for await (const answer of answers) {
        if (answer.kind === 'ack') continue
        const response = decodeResponse(answer.payload)
        responses++
        if (!response.result) errors++
        if (!response.result || response.message !== '') messages.set(answer.from, response.message)
        for (const memberKey of response.keys ?? []) keys.set(memberKey, (keys.get(memberKey) ?? 0) + 1)
        if (responses === nodes) break
      }
      if (errors > 0) error = `${errors}/${nodes} nodes reported failure`
      else if (responses !== nodes) error = `${responses}/${nodes} nodes reported success`
    } catch (failure) {
      error = messageOf(failure)
    }
    const summary = { keys: Object.fromEntries(keys), messages: Object.fromEntries(messages) }
    return { ...summary, nodes, responses, errors, error }
  }
}

const KEY_RESPONSE_TYPE = 8

/** Decodes a member's response to a key query. A malformed response is returned as a failed result. */
function decodeResponse(payload: Uint8Array): Pick<KeyResponse, 'result' | 'message' | 'keys'> {
  const response = tryDecode(() => decodeSerfMessage(payload))
  if (response?.type === 'keyResponse') return response
  const hasRightType = payload[0] === KEY_RESPONSE_TYPE
  const problem = hasRightType ? 'the response is unreadable' : 'the response is not a key response'
  return { result: false, message: `${problem}: [${payload.join(' ')}]`, keys: undefined }
}
