/** The context and helpers that all the drivers of one command share. */
import { homedir } from 'node:os'
import { join } from 'node:path'
import { messageOf } from '../../base/tools/index.ts'
import { findSecrets, type Request, type Secret } from '../plan/secrets.ts'
import type { Remark, MessageContext } from '../plan/sentences.ts'
import type { Operation, RequestFor, ResponseFor } from '../protocol/operations.ts'
import type { CallOptions } from './receiver.ts'
import type { Connection } from './ssh.ts'

/**
 * Prints a command's messages. The optional `host` parameter is the label of the host that a message is
 * about.
 */
export interface Output {
  readonly wording: MessageContext
  /** Prints a permanent message, unlike `progress`. */
  say(text: string, host?: string): void
  /** Shows a temporary status line about the current activity. */
  progress(text: string, host?: string): void
  /** Masks the application's secrets, and makes the text printable. */
  sanitize(text: string): string
  remark(remark: Remark): void
}

/** The context of one command: its application, output, abort signal and connections. */
export interface CommandContext {
  readonly application: string
  readonly output: Output
  readonly signal: AbortSignal
  /** The path of the command's temporary directory. */
  readonly directory: string
  readonly connectionTo: (host: string) => Connection
  readonly mayReceive: (host: string, secret: Secret) => boolean
}

/** The part of `CommandContext` that is needed to run operations through `muster receive`. */
export interface HostCallContext
  extends Pick<CommandContext, 'application' | 'output' | 'signal' | 'mayReceive'> {
  readonly connectionTo: (host: string) => Pick<Connection, 'call'>
}

/**
 * Runs an operation on a host. By default, Ctrl-C cancels it.
 * @throws Error, without sending anything, if the request contains a secret that this host must not
 *   receive.
 * @throws Any error of `Connection.call`.
 */
export async function callHost<Name extends Operation>(
  { connectionTo, application, signal, output, mayReceive }: HostCallContext,
  host: string,
  name: Name,
  request: RequestFor<Name>,
  options: CallOptions = {},
): Promise<ResponseFor<Name>> {
  for (const secret of findSecrets(...([name, request] as Request)))
    if (!mayReceive(host, secret))
      throw new Error(
        `muster.yaml doesn't allow this host to receive the ${secret.startsWith('the volume ') ? 'contents' : 'secrets'} of ${secret}, so they were not sent`,
      )
  const onLine = (line: string) => output.say(line, host)
  return await connectionTo(host).call(application, name, request, { signal, onLine, ...options })
}

/**
 * Runs `work` for each host or per-host item in parallel, and waits until all calls have finished.
 * @throws Error that names every host on which the call failed.
 */
export async function runOnEachHost<Item extends string | { readonly host: string }, T>(
  items: readonly Item[],
  work: (item: Item) => Promise<T>,
): Promise<T[]> {
  const hosts = items.map(item => (typeof item === 'string' ? item : item.host))
  const results = await Promise.allSettled(items.map(work))
  const failures = results.flatMap((result, index) =>
    result.status === 'rejected' ? { host: hosts[index], cause: result.reason as unknown } : [],
  )
  if (failures.length === 0)
    return results.flatMap(result => (result.status === 'fulfilled' ? [result.value] : []))
  const texts = [...Map.groupBy(failures, ({ cause }) => messageOf(cause))].map(
    ([message, same]) => `${same.map(({ host }) => host).join(', ')}: ${message}`,
  )
  throw new Error(texts.join('\n'), { cause: failures[0]?.cause })
}

export function getCacheDirectory(): string {
  return join(process.env['XDG_CACHE_HOME'] || join(homedir(), '.cache'), 'muster')
}
