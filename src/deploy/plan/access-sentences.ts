/** The messages about what an application can reach, and about which hosts have its secrets. */
import { shell } from '../../base/tools/index.ts'
import { ifKnown, joinNames } from '../../base/tools/sentences.ts'

type Names = readonly string[]
type Wording = { application: string; fileOption: string; manual: string; isAnswered?: boolean }

interface Losses {
  /** The other applications, each with the services that have a fixed address and aren't shared. */
  readonly neighbors: readonly { name: string; services: Names }[]
  readonly losesMetadata: boolean
  readonly losesDirectories: boolean
}

export const ACCESS_REFUSALS = {
  'neighbours-close': (losses: Losses & { token: string }, wording: Wording) =>
    lossesText(losses, wording) + howToAccept(losses.token, wording),
  'values-reread': ({ names, token }: { names: Names; token: string }, wording: Wording) =>
    `this deploy would change ${joinNames(names)}, because the version of Muster that made the last deploy read quotes, backslashes, \${…} or accented letters differently. If a value is an encryption key or a database's password, keep it: print it with "muster run${wording.fileOption} SERVICE -- printenv NAME", and write it without quotes or in single quotes${howToAccept(token, wording)}`,
  'hosts-removed': (
    {
      hosts,
      token,
    }: { hosts: readonly { label: string; isReached: boolean; users: Names }[]; token: string },
    wording: Wording,
  ) => {
    const lines = hosts.map(({ label, isReached, users }) => {
      const cleanup = `Muster will stop ${wording.application} there, and delete its secrets but not its data`
      if (!isReached)
        return `${label} is no longer in muster.yaml, and is down. Muster will remove it from the cluster, and change the cluster key`
      return `${label} is no longer in muster.yaml. ${cleanup}. ${users.length > 0 ? `The host stays in the cluster for ${joinNames(users)}` : 'It will then disable the agent on that host, and change the cluster key'}`
    })
    return lines.join('\n') + howToAccept(token, wording)
  },
  'removed-host-in-dns': ({ domain }: { host: string; domain: string }) =>
    `this host cannot be removed, because ${domain} resolves to it. Point the DNS records to another load balancer, wait for the TTL to expire, and deploy again`,
  'removed-host-has-last-copy': ({ volume }: { host: string; volume: string }) =>
    `this host cannot be removed, because it has the only second copy of the volume ${volume}. Add another host to "hosts", or set backup.repository`,
}

export const ACCESS_NOTES = {
  'secrets-left': (
    {
      problem,
      isAlive,
      users,
    }: { host: string; problem: string | undefined; isAlive: boolean; users: Names },
    { application }: Wording,
  ) =>
    `warning: this host still has the secrets of ${application}, because Muster cannot reach its agent over SSH${ifKnown` (${problem})`}. ${isAlive || users.length > 0 ? 'The next deploy tries again' : 'Erase its disk, or change those secrets'}${isAlive ? '. To remove it from the cluster without SSH, shut it down first' : ''}`,
  'key-not-changed': ({ nodes }: { nodes: Names }, { fileOption, manual }: Wording) =>
    `warning: the cluster key is not changed, because this deploy doesn't reach ${joinNames(nodes)}. Once all members are up and the removed host is off, run: muster keys${fileOption} --rotate\nIf the removed host was compromised, follow ${manual}/guides/keys.md instead`,
  'secrets-kept': ({ names }: { names: Names }) =>
    `note: the rollback keeps the current values of: ${names.join(', ')}`,
  'secrets-built-in': ({ names }: { names: Names }) =>
    `warning: the earlier build was given the earlier values of ${joinNames(names)}, and may contain them. To build it with the current values, revert the later commits and deploy`,
  'settings-kept': ({ service }: { service: string }) =>
    `warning: ${service} keeps its current settings, because its earlier ones were deleted from the hosts that it left`,
  'isolation-begins': (losses: Losses, wording: Wording) => `note: ${lossesText(losses, wording)}`,
}

function howToAccept(token: string, { isAnswered }: Wording): string {
  return isAnswered ? '' : shell`\nTo continue, add --accept ${token}`
}

function lossesText(
  { neighbors, losesMetadata, losesDirectories }: Losses,
  { application }: Wording,
): string {
  const lines = [
    "Muster's own ports",
    ...neighbors.map(
      ({ name, services }) =>
        `the ports of ${name}${services.length > 0 ? `, such as those of ${joinNames(services)}` : ''}. To keep using a service, add this line to it in the muster.yaml of ${name}, and deploy that first: shared_with: [${application}]`,
    ),
    ...(losesMetadata
      ? [
          "the cloud's metadata service. If a container needs it, add this line to its service: cloud_metadata: true",
        ]
      : []),
    ...(losesDirectories
      ? [
          "the host's directories besides the system's, such as /srv and /mnt. If a process needs one, add this line to its service: host_paths: [/mnt/DIRECTORY]",
        ]
      : []),
  ]
  return [`from this deploy on, ${application} can no longer reach:`, ...lines].join('\n  ')
}
