/** The default gossip port. `muster init` chooses another port if this one is in use. */
export const GOSSIP_PORT = 7946

/** The options of `muster init`. */
export interface InitOptions {
  /** True if this host should be a load balancer. */
  readonly balancer: boolean
  /** The address on which the load balancer listens. Only `muster deploy` overrides the default. */
  readonly listen: string
  /** The addresses of existing cluster members to join. */
  readonly join: readonly string[]
  /** The cluster key, in base64. */
  readonly key?: string | undefined
  /** The balancer key, in base64. Only load balancers have this key. */
  readonly balancerKey?: string | undefined
  /** This host's name in the cluster. Default: the hostname. */
  readonly name?: string | undefined
  /** The IP address at which other hosts reach this host. */
  readonly bind?: string | undefined
  /** If true, an existing configuration is replaced. */
  readonly force: boolean
}

export const DEFAULTS: InitOptions = { balancer: false, listen: ':80', join: [], force: false }
