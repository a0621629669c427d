/**
 * Stages and verifies the new contents of volumes. Data that moves between two hosts passes through the
 * user's machine, so it works even during a network partition between them.
 */
import { formatBytes, messageOf, shell } from '../../base/tools/index.ts'
import { supportsSqlDump } from '../../host/volumes/index.ts'
import { type ListedCopy, shortIdOf } from '../../replicas/backups/index.ts'
import { assertReadableSnapshot } from '../../replicas/migrations/index.ts'
import type { Staging, StepOf, Transfer } from '../plan/steps.ts'
import type { RequestFor } from '../protocol/operations.ts'
import { LAST_PIECE, type ArchiveChunk, toPieces } from '../protocol/pieces.ts'
import { openLocalArchive } from './local-archives.ts'
import { ConnectionError } from './ssh.ts'
import { callHost, type HostCallContext, runOnEachHost, type CommandContext } from './work.ts'

/**
 * Does the part of staging the volumes that can happen while the application is still running. The
 * application is first stopped on the hosts in `fences`. These are hosts that the deploy skips, and
 * that must no longer write to the volumes.
 * @throws Error if staging fails, after trying to restart the application on those hosts.
 */
export async function stageBeforeStop(
  { transfers, fences, input }: StepOf<'stage'>,
  work: CommandContext,
): Promise<void> {
  const { early, release, stateDir } = input
  const hosts = [...new Set(transfers.map(({ to }) => to))]
  const fence = (isFenced: boolean) =>
    runOnEachHost(fences, host =>
      callHost(work, host, 'fence', { stateDir, isFenced }, { signal: undefined }),
    )
  for (const host of hosts) await callHost(work, host, 'pullImages', { release })
  for (const { volume, to, source } of transfers)
    if (source.kind === 'in-place' && source.takesBackup) await requireBackup(work, to, volume, true)
  try {
    await fence(true)
    await stageAndVerifyVolumes(early, input, work, hosts)
  } catch (failure) {
    await fence(false).catch(problem =>
      work.output.say(`the services that write to the volume are still stopped: ${messageOf(problem)}`),
    )
    throw failure
  }
}

/** Backs up the volumes of the services whose start is about to change. */
export async function backUpBeforeChange(
  { host, volumes, isRequired }: StepOf<'back-up'>,
  work: CommandContext,
): Promise<void> {
  for (const volume of volumes) {
    work.output.progress(`backing up the volume ${volume}`, host)
    if (isRequired) await requireBackup(work, host, volume, false)
    else
      await callHost(work, host, 'backUp', { volume, isForever: false }).catch(failure => {
        work.signal.throwIfAborted()
        work.output.say(`warning: ${messageOf(failure)}`, host)
      })
  }
}

async function requireBackup(
  work: CommandContext,
  host: string,
  volume: string,
  isForever: boolean,
): Promise<void> {
  await callHost(work, host, 'backUp', { volume, isForever }).catch((cause: unknown) => {
    if (work.signal.aborted || cause instanceof ConnectionError) throw cause
    throw new Error(
      `${messageOf(cause)}\nTo continue without a backup, add that volume to backup.exclude`,
      { cause },
    )
  })
}

/**
 * Stages and verifies the new contents of volumes. No volume is changed, except by an `in-place`
 * transfer, which tries a new image directly on the volume.
 * @param hosts The hosts on which to run the verification. Afterwards, they report `input.id` as
 *   staged.
 * @throws Error that names the volume or host that failed.
 */
export async function stageAndVerifyVolumes(
  transfers: readonly Transfer[],
  input: Staging,
  work: CommandContext,
  hosts = [...new Set(transfers.map(({ to }) => to))],
): Promise<void> {
  for (const transfer of transfers)
    await stageTransfer(transfer, input, work).catch((cause: unknown) => {
      const { volume, to } = transfer
      throw new Error(`cannot prepare the volume ${volume} on ${to}: ${messageOf(cause)}`, { cause })
    })
  for (const host of hosts) {
    const hostTransfers = transfers.filter(({ to }) => to === host)
    const volumes = hostTransfers.map(({ volume }) => volume)
    if (hostTransfers.length > 0)
      work.output.progress(`loading and checking the volume ${volumes.join(', ')}`, host)
    const restored = hostTransfers.flatMap(({ volume, source }) =>
      source.kind === 'snapshot' ? volume : [],
    )
    await callHost(work, host, 'verify', {
      volumes,
      restored,
      id: input.id,
      release: input.release,
    }).catch((cause: unknown) => {
      const advice =
        work.signal.aborted || cause instanceof ConnectionError
          ? []
          : hostTransfers.flatMap(each => adviseOnRejectedDump(each, work))
      throw new Error([`${host}: ${messageOf(cause)}`, ...advice].join('\n'), { cause })
    })
  }
}

/**
 * Starts reading a volume or snapshot from a host as an archive. The returned `pieces` don't include
 * the `LAST_PIECE` end marker.
 */
export async function readArchiveFromHost(
  work: HostCallContext,
  host: string,
  request: RequestFor<'beginRead'>,
) {
  const { format, bytes } = await callHost(work, host, 'beginRead', request)
  const requestPiece = () => {
    const piece = callHost(work, host, 'readArchive', {})
    piece.catch(() => undefined) // avoid an unhandled rejection if the consumer stops early
    return piece
  }
  async function* read(): AsyncGenerator<ArchiveChunk> {
    // Request the next piece before yielding this one, so that the host can prepare it in the meantime.
    for (let piece = await requestPiece(); piece.payload;) {
      const next = requestPiece()
      yield piece
      piece = await next
    }
  }
  return { format, bytes, pieces: read() }
}

/**
 * Yields the pieces unchanged, and calls `show` with a progress bar for each of them.
 * @param totalBytes The estimated total size. If it is undefined, only the number of bytes so far is
 *   shown.
 */
export async function* withProgress(
  pieces: AsyncIterable<ArchiveChunk>,
  totalBytes: number | undefined,
  show: (progress: string) => void,
): AsyncGenerator<ArchiveChunk> {
  let bytes = 0
  for await (const piece of pieces) {
    bytes += piece.size
    const share = totalBytes ? Math.min(0.99, bytes / totalBytes) : undefined
    const bar =
      share === undefined
        ? ''
        : `[${'#'.repeat(Math.floor(share * 20)).padEnd(20, '.')}] ${Math.floor(share * 100)}% `
    show(bar + formatBytes(bytes))
    yield piece
  }
}

async function stageTransfer(
  { volume, to, source }: Transfer,
  { release }: Staging,
  work: CommandContext,
): Promise<void> {
  const send = async (archive: Awaited<ReturnType<typeof readArchiveFromHost>>, importFor?: string) => {
    await callHost(work, to, 'beginWrite', { volume, format: archive.format, importFor })
    const show = (progress: string) => work.output.progress(`${progress} of ${volume}`, to)
    for await (const piece of withProgress(archive.pieces, archive.bytes, show))
      await callHost(work, to, 'writeArchive', piece)
    await callHost(work, to, 'writeArchive', LAST_PIECE)
  }
  work.output.progress(`reading the volume ${volume}`, to)
  switch (source.kind) {
    case 'in-place':
    case 'copy':
    case 'written': {
      await callHost(work, to, 'stage', { volume, source })
      return
    }
    case 'files':
    case 'dump':
      if (source.from === to) {
        await callHost(work, to, 'stage', { volume, source: { kind: 'dump' } })
        return
      }
      return await send(
        await readArchiveFromHost(work, source.from, {
          volume,
          asDump: source.kind === 'dump',
          isStopped: true,
        }),
      )
    case 'archive': {
      const { format, bytes, chunks } = await openLocalArchive(
        source.path,
        supportsSqlDump(source.engine),
        work.signal,
      )
      return await send({ format, bytes, pieces: toPieces(chunks) }, release)
    }
    case 'snapshot':
      return await tryEachSnapshotCopy(source, work, async ({ host, ...copy }) => {
        const snapshot = { ...copy, method: source.method }
        if (host === to) {
          await callHost(work, to, 'stage', {
            volume,
            source: { kind: 'snapshot', ...snapshot },
          })
          return
        }
        const archive = await readArchiveFromHost(work, host, {
          volume,
          snapshot,
          asDump: false,
          isStopped: false,
        })
        await send({ ...archive, bytes: source.bytes })
      })
  }
}

/** Calls `attempt` with each copy of a snapshot until one succeeds, because a copy may be damaged. */
export async function tryEachSnapshotCopy(
  snapshot: { readonly format?: number | undefined; readonly copies: readonly ListedCopy[] },
  work: HostCallContext,
  attempt: (copy: ListedCopy) => Promise<void>,
): Promise<void> {
  assertReadableSnapshot(snapshot)
  const { copies } = snapshot
  for (const copy of copies)
    try {
      return await attempt(copy)
    } catch (cause) {
      work.signal.throwIfAborted()
      if (cause instanceof ConnectionError) throw cause
      const problem = `cannot read the snapshot in ${copy.isOffsite ? 'backup.repository' : copy.host}: ${messageOf(cause)}`
      if (copy === copies.at(-1))
        throw new Error(`${problem}\nIf the snapshot is damaged, choose another one with --snapshot`, {
          cause,
        })
      work.output.say(`warning: ${problem}\nTrying another copy`)
    }
}

/**
 * Returns lines of advice for when a database server rejects the dump in a snapshot. Returns no lines
 * for other kinds of transfer.
 */
function adviseOnRejectedDump({ volume, source }: Transfer, { output }: CommandContext): string[] {
  if (source.kind !== 'snapshot') return []
  const { fileOption } = output.wording
  if (!supportsSqlDump(source.method)) return []
  return [
    'To restore this snapshot anyway, export the dump, correct it in an editor, and import it:',
    `  ${shell`muster volumes export ${volume} ../dump --snapshot ${shortIdOf(source)}`}${fileOption}`,
    `  ${shell`muster volumes import ${volume} ../dump`}${fileOption}`,
  ]
}
