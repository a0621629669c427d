/** Brings data to the side of a volume. Between two hosts it travels through this computer, so a cut between them does not matter. */
import { formatBytes, messageOf } from '../../base/tools/index.ts'
import type { StepOf, Transfer } from '../plan/steps.ts'
import type { RequestFor } from '../protocol/operations.ts'
import { ConnectionError } from './ssh.ts'
import { call, onEach, type Work } from './work.ts'

/** Does all that needs no stop of the other hosts. @throws if it fails. The fenced hosts then run again */
export async function stageAll(
  { transfers, fences, input }: StepOf<'stage'>,
  work: Work,
  ignoresErrors = false,
): Promise<void> {
  const { release, stateDir } = input
  const fence = (isFenced: boolean) =>
    onEach(fences, host => call(work, host, 'fence', { stateDir, isFenced }, { signal: undefined }))
  for (const { volume, to } of transfers) await call(work, to, 'checkTransfer', { volume, release })
  try {
    await fence(true)
    for (const transfer of transfers)
      if (!needsStop(transfer, fences)) await stage(transfer, input, work, ignoresErrors)
  } catch (failure) {
    await fence(false).catch(problem =>
      work.output.say(`its writers stay stopped: ${messageOf(problem)}`),
    )
    throw failure
  }
}

export function needsStop({ source }: Transfer, fences: readonly string[]): boolean {
  return (source.kind === 'files' || source.kind === 'dump') && !fences.includes(source.from)
}

/** It changes no volume. @throws an error that names the volume */
export async function stage(
  { volume, to, source }: Transfer,
  { release, offsite }: Pick<StepOf<'stage'>['input'], 'release' | 'offsite'>,
  work: Work,
  ignoresErrors = false,
): Promise<void> {
  const bring = async (from: string, what: RequestFor<'stage'>['source']) => {
    work.output.progress(`reading the volume ${volume}`, from)
    await call(work, from, 'stage', { volume, source: what })
    if (from !== to) await relay(volume, from, to, false, work)
  }
  try {
    if (source.kind === 'files') await relay(volume, source.from, to, true, work)
    else if (source.kind !== 'snapshot') await bring(source.from, source)
    else
      for (const [index, { id, from, isOffsite }] of source.copies.entries())
        try {
          await bring(from, { kind: 'snapshot', id, offsite: isOffsite ? offsite : undefined })
          break
        } catch (cause) {
          work.signal.throwIfAborted()
          if (cause instanceof ConnectionError) throw cause
          const problem = `cannot restore the snapshot in ${isOffsite ? 'backup.repository' : from}: ${messageOf(cause)}`
          if (index === source.copies.length - 1)
            throw new Error(`${problem}\nIf it is damaged, choose an earlier one with --time`, {
              cause,
            })
          work.output.say(`warning: ${problem}\nTrying another copy`)
        }
    work.output.progress(`loading and checking the volume ${volume}`, to)
    await call(work, to, 'load', { volume, release, ignoresErrors })
  } catch (cause) {
    throw new Error(`the volume ${volume} has not reached ${to}: ${messageOf(cause)}`, { cause })
  }
}

async function relay(
  volume: string,
  from: string,
  to: string,
  isLive: boolean,
  work: Work,
): Promise<void> {
  const read = () => call(work, from, 'readArchive', {})
  await call(work, from, 'beginRead', { volume, isLive })
  await call(work, to, 'beginWrite', { volume, isLive })
  for (let [piece, bytes] = [await read(), 0]; piece.payload; ) {
    work.output.progress(
      `copying ${volume} from ${from}, ${formatBytes((bytes += piece.payload.length))} so far`,
      to,
    )
    ;[piece] = await Promise.all([read(), call(work, to, 'writeArchive', piece)])
  }
  await call(work, to, 'writeArchive', {})
}
