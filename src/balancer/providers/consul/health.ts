/** Parses one entry of the response from Consul's `/v1/health/service`. This file does no I/O. */
import * as z from 'zod'
import { quoteLine } from '../../../base/tools/index.ts'
import type { Entry } from '../registry.ts'

/** The ID of Consul's node check. It fails while other Consul agents cannot reach the node's agent. */
const NODE_CHECK = 'serfHealth'
const MAINTENANCE = /^_(?:node|service)_maintenance/

const Check = z.object({
  CheckID: z.string(),
  Name: z.string().nullish(),
  Status: z.string(),
  CreateIndex: z.number().optional(),
  ModifyIndex: z.number().optional(),
})
type Check = z.output<typeof Check>

export const ConsulInstance = z
  .object({
    Node: z.object({ Node: z.string(), Address: z.string() }),
    Service: z.object({
      ID: z.string(),
      Address: z.string().nullish(),
      Port: z.number().nullish(),
      Tags: z.array(z.string()).nullish(),
      Weights: z.object({ Passing: z.number(), Warning: z.number() }).nullish(),
    }),
    Checks: z.array(Check).nullish(),
  })
  .transform(({ Node, Service, Checks }) => {
    const checks = Checks ?? []
    const host = Service.Address || Node.Address
    const port = Service.Port || undefined
    const failing = checks.filter(({ Status }) => Status !== 'passing' && Status !== 'warning')
    const hasWarning = checks.some(({ Status }) => Status === 'warning')
    return {
      // A service's id is unique only on its node.
      id: JSON.stringify([Node.Node, Service.ID]),
      name: host === Node.Address && port !== undefined ? `${Node.Node}:${port}` : undefined,
      host,
      port,
      weight: Service.Weights?.[hasWarning ? 'Warning' : 'Passing'],
      ...deriveState(failing),
      tags: Service.Tags ?? [],
      node: Node.Node,
      isOfNomad: Service.ID.startsWith('_nomad-task-'),
      /**
       * True if some checks are failing, but only because they haven't passed for the first time yet.
       * Every check starts out as critical, including after a restart of Consul.
       */
      isUnchecked: failing.length > 0 && failing.every(isUnchangedSinceCreation),
    }
  })
export type ConsulInstance = z.output<typeof ConsulInstance>

function deriveState(failing: readonly Check[]): Pick<Entry, 'state' | 'why'> {
  if (failing.some(({ CheckID }) => MAINTENANCE.test(CheckID)))
    return { state: 'draining', why: 'says that it is in maintenance mode' }
  const check = failing.find(({ CheckID }) => CheckID !== NODE_CHECK)
  if (check === undefined) return { state: failing.length > 0 ? 'lost' : 'ready' }
  return {
    state: 'draining',
    why: `says that its check ${quoteLine(check.Name || check.CheckID)} is critical`,
  }
}

function isUnchangedSinceCreation({ CheckID, CreateIndex, ModifyIndex }: Check): boolean {
  return !MAINTENANCE.test(CheckID) && CreateIndex !== undefined && CreateIndex === ModifyIndex
}
