/** Defines the alerts about server lists and registries, and their messages. */
import { age, type AlertTypes, count, ifKnown, POOL_ALERT, say } from '../../base/tools/index.ts'
import type { RouteAlert } from '../routes/sentences.ts'
import { SERVICE_ALERT_FIELDS } from '../../host/supervisor/sentences.ts'

/** A problem with a list from which a pool takes servers, such as a file. */
export type ListAlert = { readonly pool: string; readonly list: string } & (
  | {
      readonly code: 'list-unknown'
      readonly problem: string
      readonly forMs: number
      /** The number of servers in the last good list, which stays active. */
      readonly kept: number
    }
  /**
   * The list is empty, or has lost more than half of its servers. `kept` is the number of lost servers
   * that stay in the pool, and `why` is the likely cause.
   */
  | {
      readonly code: 'list-shrunk'
      readonly listed: number
      readonly kept: number
      readonly why: string | undefined
    }
  /**
   * `entries` lists the entries that couldn't be converted into servers (`list-refused`), or the parts
   * of the input that have no effect (`list-ignored`).
   */
  | { readonly code: 'list-refused' | 'list-ignored'; readonly entries: string }
)

/** An alert about a list of servers, or about the registration of a service. */
export type RegistryAlert =
  | ListAlert
  /**
   * A service can't be registered in the registry list that `place` names. If several services share
   * that list, `service` contains all their names.
   */
  | {
      readonly code: 'register-fails'
      readonly service: string
      readonly place: string
      readonly problem: string
      readonly forMs: number
    }

/**
 * Any alert of a provider. The providers for containers and for the cluster also report route alerts.
 */
export type ProviderAlert = RegistryAlert | RouteAlert

const SERVER_LIST = { ...POOL_ALERT, code: 'server-list', severity: 'warning' } as const

export const REGISTRY_ALERTS: AlertTypes<RegistryAlert> = {
  'register-fails': {
    ...SERVICE_ALERT_FIELDS,
    severity: 'warning',
    summary: ({ service, node }) => say`${service} on ${node} is not registered`,
    description: ({ service, place, problem, forMs }) =>
      say`this host has been unable to update ${service} in ${place} for ${age(forMs)}: ${problem}. Services still run, start and stop normally, and the agent keeps trying`,
    next: 'Check the registry and the "register" setting',
  },
  'list-unknown': {
    ...SERVER_LIST,
    summary: ({ pool }) => say`Pool ${pool} has no usable list of servers`,
    description: ({ pool, list, problem, forMs, kept }) =>
      say`pool ${pool} has been unable to use ${list} for ${age(forMs)}: ${problem}. ${kept === 0 ? 'This does not take any server out of rotation' : say`The last good list stays active, with ${count(kept, 'server')}`}`,
    next: ({ pool }) => say`Fix the list, or change balancer.pools.${pool}.from`,
  },
  'list-shrunk': {
    ...SERVER_LIST,
    summary: ({ pool }) => say`Pool ${pool} has too few servers in its list`,
    description: ({ pool, list, listed, kept, why }) =>
      say`${list} has ${listed === 0 ? 'no servers' : say`only ${count(listed, 'server')}`} for pool ${pool}${ifKnown` (${why})`}${kept === 0 ? '' : say`. In case the list is incomplete, the pool keeps ${count(kept, 'previously listed server')} until health checks fail${listed === 0 ? '' : ' or a minute has passed'}`}`,
    next: ({ kept }) =>
      kept === 0
        ? 'Check the list'
        : 'If you meant to remove those servers, stop them or use muster drain',
  },
  'list-refused': {
    ...SERVER_LIST,
    summary: ({ pool }) => say`Pool ${pool} has unusable entries`,
    description: ({ pool, list, entries }) =>
      say`pool ${pool} is skipping some entries in ${list}: ${entries}`,
    next: 'Correct the list',
  },
  'list-ignored': {
    ...SERVER_LIST,
    severity: 'info',
    summary: ({ pool }) => say`Pool ${pool} is ignoring part of its server list`,
    description: ({ pool, list, entries }) =>
      say`pool ${pool} ignores the following in ${list}: ${entries}`,
    next: 'Remove the ignored data from the list, unless another program needs it',
  },
}
