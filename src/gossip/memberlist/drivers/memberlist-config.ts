import type { Address, Deps } from '../../../base/tools/index.ts'
import type { MemberChange, Delegate, SwimConfig } from '../swim-types.ts'
import type { Keyring } from '../wire/keyring.ts'
import { type Member, MEMBERS_MAX } from '../member.ts'
import type { Versions } from '../wire/messages.ts'
import { PROFILES, type Profile, type ProfileTiming } from '../profiles.ts'
import { ENCRYPTION_OVERHEAD_BYTES } from '../wire/encryption.ts'
import { chooseAdvertisedAddress } from './addresses.ts'

export interface MemberlistConfig {
  /** This node's name, which must be unique in the cluster. */
  readonly name: string
  /** The address to listen on. Serf's default is 0.0.0.0:7946. Port 0 takes any free port. */
  readonly bind: Address
  /**
   * The address that this node announces to other members. Port 0 means the port of `bind`.
   */
  readonly advertise?: Address | undefined
  readonly profile: Profile
  /** This node's metadata, in which Serf stores the tags. At most 512 bytes. */
  readonly meta: Uint8Array
  /**
   * Six protocol version numbers: memberlist's minimum, maximum and current version, followed by Serf's
   * minimum, maximum and current version. For example: 1, 5, 2, 2, 5, 5.
   */
  readonly versions: Versions
  readonly keyring?: Keyring | undefined
  /**
   * Whether to compress outgoing messages. Defaults to true, as in Serf. Members can communicate even
   * if they differ in this setting.
   */
  readonly compress?: boolean | undefined
  readonly overrides?: Partial<ProfileTiming> | undefined
}

/**
 * The callbacks through which memberlist notifies Serf, the layer above it. They are called in the
 * order in which the events occurred, and must not throw.
 */
export interface MemberlistDelegate extends Delegate {
  userMessage(body: Uint8Array): void
  mergeState(state: Uint8Array, join: boolean, peerIp: string): void
  changed(change: MemberChange, member: Member): void
  conflict(existing: Member, other: Address): void
  pingDone(member: Member, rttMs: number, payload: Uint8Array | undefined): void
}

export interface MemberlistDeps extends Deps {
  readonly delegate: MemberlistDelegate
}

export interface JoinResult {
  /** The number of addresses that responded with a member list that was accepted. */
  readonly contacted: number
  /** The addresses that responded with a member list that was accepted. */
  readonly answered: readonly Address[]
  readonly errors: readonly { readonly address: string; readonly error: Error }[]
}

/**
 * Builds the protocol's configuration from the timing profile, its overrides and this node's identity.
 * @throws StartError if there is no address to advertise
 */
export function buildSwimConfig(config: MemberlistConfig, boundPort: number): SwimConfig {
  return {
    ...PROFILES[config.profile],
    ...config.overrides,
    ...chooseAdvertisedAddress(config.bind, config.advertise, boundPort),
    name: config.name,
    meta: config.meta,
    vsn: config.versions,
    packetOverheadBytes: config.keyring?.primary === undefined ? 0 : ENCRYPTION_OVERHEAD_BYTES,
    membersMax: MEMBERS_MAX,
  }
}
