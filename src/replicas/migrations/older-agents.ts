/**
 * Translates between this agent and agents of earlier formats, which share a cluster with it during an
 * upgrade. Agents of formats 0 and 1 don't say which format they have.
 */
import { isDeepStrictEqual } from 'node:util'
import * as z from 'zod'
import { FORMAT } from '../../base/tools/index.ts'
import type { RawRequest, RawResponse, ReceivedRequest, Translator } from '../../cluster/api/server.ts'
import { renameAlerts, renameStandby } from './renamed-words.ts'
import { withSequenceNumber } from './snapshots.ts'

type Send = (request: RawRequest) => Promise<RawResponse>

const ADDRESS_REPORT = '/internal/address-report'
const BACKUPS = '/internal/backups'
/** Format 0 lacks this route. Format 1 has it, and rejects the body. */
const FORMAT_PROBE = { method: 'POST', path: '/internal/probe-log', body: {} }

const Snapshots = z.looseObject({
  snapshots: z.array(
    z.looseObject({ reason: z.unknown().optional(), changes: z.unknown().optional() }),
  ),
})
const Volumes = z.object({ volumes: z.array(z.looseObject({ state: z.string() })) })
const Report = z.looseObject({ format: z.int().optional() })

/** Converts the responses of format 0 to GET requests, by path. Today's responses stay as they are. */
const RESPONSES: ReadonlyMap<string, (body: unknown) => unknown> = new Map([
  [ADDRESS_REPORT, (body: unknown) => renameStandby(body)],
  [BACKUPS, convertBackupReport],
  ['/internal/own-volumes', convertVolumeList],
  ['/internal/facts', renameAlerts],
  ['/internal/view', renameAlerts],
  ['/v1/status', renameAlerts],
])

export class OlderAgents implements Translator {
  /** The load balancers that have an older format, each with true if that is format 0. */
  readonly #balancers = new Map<string, boolean>()
  readonly #isMember: (node: string) => boolean

  /** @param isMember returns true if `node` is a member of the cluster that hasn't left */
  constructor(isMember: (node: string) => boolean) {
    this.#isMember = isMember
  }

  async ask(node: string, request: RawRequest, send: Send): Promise<RawResponse> {
    const [path = ''] = request.path.split('?')
    if (request.method !== 'GET')
      return await send(
        path === ADDRESS_REPORT ? { ...request, body: this.#toReport(request.body) } : request,
      )
    const response = await send(
      path === BACKUPS ? { ...request, path: `${request.path}&format=${FORMAT.number}` } : request,
    )
    // Format 0 lacks this route. Its backup report has a warning about that.
    if (path === '/internal/offsite-backups' && isUnknownRoute(response))
      return { status: 200, body: { snapshots: [] } }
    if (response.status !== 200) return response
    if (path === ADDRESS_REPORT) await this.#learnFormat(node, response.body, send)
    return { ...response, body: RESPONSES.get(path)?.(response.body) ?? response.body }
  }

  async respond(
    request: ReceivedRequest,
    handle: (request: ReceivedRequest) => Promise<RawResponse>,
  ): Promise<RawResponse> {
    const { method, path, query } = request
    if (path === ADDRESS_REPORT && method === 'POST')
      return await handle({ ...request, readBody: async () => renameStandby(await request.readBody()) })
    const response = await handle(request)
    if (response.status !== 200 || method !== 'GET') return response
    if (path === ADDRESS_REPORT) return { ...response, body: this.#toReport(response.body) }
    return path === BACKUPS
      ? { ...response, body: withoutUnreadableSnapshots(response.body, Number(query.get('format'))) }
      : response
  }

  /**
   * Returns this load balancer's report as the others can read it. Formats 0 and 1 each reject the
   * other's word for a standby, and today's format accepts both.
   */
  #toReport(report: unknown): unknown {
    for (const node of this.#balancers.keys()) if (!this.#isMember(node)) this.#balancers.delete(node)
    const marked = { ...(report as object), format: FORMAT.number }
    return this.#balancers.values().some(Boolean) ? renameStandby(marked, 'backup') : marked
  }

  async #learnFormat(node: string, report: unknown, send: Send): Promise<void> {
    if (Report.safeParse(report).data?.format !== undefined) this.#balancers.delete(node)
    else if (!this.#balancers.has(node))
      this.#balancers.set(node, isUnknownRoute(await send(FORMAT_PROBE)))
  }
}

function isUnknownRoute({ status, body }: RawResponse): boolean {
  return status === 403 && isDeepStrictEqual(body, { error: 'other agents may not send this request' })
}

function convertBackupReport(body: unknown): unknown {
  const report = Snapshots.safeParse(body).data
  const warnings = [
    'a host runs an older version of Muster, which neither checks for data outside the volumes nor lists backup.repository. Finish the upgrade',
  ]
  return (
    report && {
      warnings,
      dataOutside: 'none',
      ...report,
      snapshots: report.snapshots.map(withSequenceNumber),
    }
  )
}

/**
 * Format 0 rejects a list that has a directory snapshot in it, and would then pull no backup at all. Formats
 * before 3 would pull a snapshot without its changes.
 * @param format the caller's format, or 0 if it doesn't say
 */
function withoutUnreadableSnapshots(body: unknown, format: number): unknown {
  const report = Snapshots.parse(body)
  const snapshots = report.snapshots.filter(
    ({ reason, changes }) =>
      (format >= 2 || reason === undefined) && (format >= 3 || changes === undefined),
  )
  return { ...report, snapshots }
}

/** Format 0 also listed its set-aside directories and its backup repository. */
function convertVolumeList(body: unknown): unknown {
  const volumes = Volumes.safeParse(body).data?.volumes.flatMap(volume => {
    if (volume.state === 'aside' || volume.state === 'backups') return []
    return volume.state === 'missing' ? { ...volume, state: 'lost' } : volume
  })
  return volumes && { volumes }
}
