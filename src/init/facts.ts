/** A host as `muster init` finds it, before anything is written. */
export interface InitHostFacts {
  readonly name: string
  /** Addresses under which other hosts may reach this one, the best first. */
  readonly ips: readonly string[]
  /** Maps the first IPv4 address of each network interface to the name of the interface. */
  readonly interfaces?: ReadonlyMap<string, string>
  /** The processes that listen on TCP ports. */
  readonly ports: ReadonlyMap<number, PortHolder>
  readonly hasHaproxy: boolean
  /** True if somebody has changed the haproxy.cfg of the package. */
  readonly hasOwnHaproxyConfig: boolean
  readonly cluster: JoinFacts | undefined
}

export interface PortHolder {
  /** For example `nginx (pid 812)`. */
  readonly process: string
  /** The systemd unit of the process, for example `nginx.service`. */
  readonly unit: string | undefined
}

/** The result of asking the hosts of `--join`. */
export interface JoinFacts {
  /** The host that has answered. If none has, the first host of `--join`. */
  readonly peer: string
  readonly state: 'open' | 'silent' | 'wrong-key' | 'needs-key'
  readonly members: readonly ClusterMember[]
}

export interface ClusterMember {
  readonly name: string
  readonly ip: string
  readonly isBalancer: boolean
}
