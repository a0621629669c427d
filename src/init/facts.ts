/** The state of a host as `muster init` finds it, before anything is written. */
export interface InitHostFacts {
  readonly name: string
  /** The addresses at which other hosts may be able to reach this host, in order of preference. */
  readonly ips: readonly string[]
  /** Maps the first IPv4 address of each network interface to the name of the interface. */
  readonly interfaces?: ReadonlyMap<string, string>
  /** The process that listens on each TCP port, keyed by port number. */
  readonly ports: ReadonlyMap<number, PortHolder>
  readonly hasHaproxy: boolean
  /** True if the haproxy.cfg that the HAProxy package installed has been edited. */
  readonly hasOwnHaproxyConfig: boolean
  readonly cluster: JoinFacts | undefined
}

export interface PortHolder {
  /** A description of the process, such as `nginx (pid 812)`. */
  readonly process: string
  /** The systemd unit of the process, for example `nginx.service`. */
  readonly unit: string | undefined
}

/** What `muster init` learned by contacting the hosts given with `--join`. */
export interface JoinFacts {
  /** The host that responded or, if none did, the first host given with `--join`. */
  readonly peer: string
  readonly state: 'open' | 'silent' | 'wrong-key' | 'needs-key'
  readonly members: readonly ClusterMember[]
}

export interface ClusterMember {
  readonly name: string
  readonly ip: string
  readonly isBalancer: boolean
}
