/** The default gossip port. `muster init` chooses another port if this one is in use. */
export const GOSSIP_PORT = 7946

/** The options of `muster init`. */
export interface InitOptions {
  /** True if this host takes requests, and sends them to the applications. */
  readonly balancer: boolean
  /** The address where the balancer takes requests. Only `muster deploy` changes it. */
  readonly listen: string
  /** Hosts that run Muster already. */
  readonly join: readonly string[]
  /** The cluster key, in base64. */
  readonly key?: string | undefined
  /** The key that only balancers have, in base64. */
  readonly balancerKey?: string | undefined
  /** This host's name in the cluster. Default: the host's name. */
  readonly name?: string | undefined
  /** This host's IP address for the other hosts. */
  readonly bind?: string | undefined
  /** Replaces an earlier configuration. */
  readonly force: boolean
}

export const DEFAULTS: InitOptions = { balancer: false, listen: ':80', join: [], force: false }
