/**
 * The messages of a plan. Each table entry defines a code, its fields and its text. If an entry has a
 * `host` field, the host is printed before the message. Fields must never contain secrets.
 */
import { type Declaration, type VersionRequirement, VARIABLES_FILE } from '../../application/index.ts'
import { MusterError, shell } from '../../base/tools/index.ts'
import { ifKnown, joinNames } from '../../base/tools/sentences.ts'
import { UNENCRYPTED_TRAFFIC_WARNING } from '../../init/sentences.ts'
import { formatYamlList } from '../../replicas/applications/index.ts'
import { releaseNameOf } from '../../replicas/applications/schema.ts'
import type { System } from '../protocol/survey.ts'
import { ACCESS_NOTES, ACCESS_REFUSALS } from './access-sentences.ts'
import { DATA_NOTES, DATA_REFUSALS, restoreHostHint } from './data-sentences.ts'
import { SCALE_NOTES, SCALE_REFUSALS } from './scale-sentences.ts'

/** The values that every message can use in addition to its own fields. */
export interface MessageContext {
  readonly application: string
  /** The path of the file that defines the application's name. */
  readonly file: string
  /**
   * The option that is appended to each suggested command, to select the same `muster.yaml`. See
   * `formatFileOption`.
   */
  readonly fileOption: string
  /** The directory that contains the manual on the user's machine. */
  readonly manual: string
  /**
   * True if the operator responds to the refusal at a prompt or with `--yes`. The message then leaves
   * out the advice on how to continue, such as `add --accept TOKEN`.
   */
  readonly isAnswered?: boolean
}

type Table = Record<string, (fields: never, wording: MessageContext) => string>
type Coded<Rows extends Table> = {
  [Code in keyof Rows]: { readonly code: Code } & Parameters<Rows[Code]>[0]
}[keyof Rows]
type On<Fields = object> = { host: string } & Fields
type Names = readonly string[]
type Listener = On<System['listeners'][number]>
type NamedFile = { setting: string; path: string }
export type ReleaseRef = { release: string; commit?: string | undefined }

/** The problems that stop the command. */
const REFUSALS = {
  // The hosts
  unreachable: (
    { host, problem, maySkip, hasData }: On<{ problem: string; maySkip: boolean; hasData: boolean }>,
    wording,
  ) =>
    [
      problem,
      ...(hasData ? [`This host stores data. ${restoreHostHint(host, wording)}`] : []),
      ...(maySkip ? [skipHostHint(host)] : []),
    ].join('\n'),
  'invalid-response': ({
    host,
    problem,
  }: On<{ problem: string; maySkip: boolean; hasData: boolean }>) =>
    `${problem}. This host may be compromised. ${skipHostHint(host)}`,
  'newer-muster': ({ version, own }: On<{ version: string; own: string }>) =>
    `this host runs Muster ${version}, which is newer than ${own} on your machine. Upgrade Muster on your machine`,
  'foreign-muster': (_fields: On) =>
    'this host has a different version of Muster that was not installed with apt. Upgrade or remove that installation',
  'wrong-system': ({ system }: On<{ system: string }>) =>
    `this host runs ${system}, but Muster needs Debian 12+ or Ubuntu 24.04+, with systemd`,
  'wrong-cpu': ({ cpu }: On<{ cpu: string }>) =>
    `this host's CPU architecture is ${cpu}, but Muster needs amd64 or arm64`,
  'disk-full': ({ mib }: On<{ mib: number }>) => `this host has less than ${mib} MiB free in /var/lib`,
  'agent-down': (_fields: On) =>
    'the agent is not running. On that host, check journalctl -u muster, and then run: systemctl start muster',
  'language-unfit': (unfit: On<Contradiction & { found: string }>, { manual }) =>
    unfit.language === 'php'
      ? `${versionConflictText(unfit)} (${manual}/frameworks/dockerfile.md). Once you have a Dockerfile, delete muster.yaml, and run: muster deploy --from dockerfile`
      : versionConflictText(unfit),
  'no-effect': ({ on, step }: { on: string; step: string }) =>
    `this step had no effect${on && ` on ${on}`}: ${step}`,

  // The cluster
  'two-clusters': ({ hosts }: { hosts: Names }) =>
    `${joinNames(hosts)} have different cluster keys. Either they are in two clusters, or a key rotation was interrupted. To complete the rotation: muster keys --rotate`,
  'no-cluster-key': (_fields: On, { manual }) =>
    `this host's cluster has no cluster key, so the agents cannot send requests to each other. See ${manual}/guides/keys.md`,
  'same-member': ({ hosts, node }: { hosts: Names; node: string }) =>
    `${joinNames(hosts)} both refer to the same member, ${node}`,
  'founding-with-skip': (_fields: object) =>
    'cannot create a new cluster while a host is skipped, because that host may already be in one',
  'address-changed': ({
    host,
    ip,
    recorded,
    isHearsay,
  }: On<{ ip: string; recorded?: string; isHearsay?: boolean }>) =>
    `this host reports that its address is ${ip}, but the cluster has recorded ${recorded ?? 'none'}${isHearsay ? '. No load balancer confirms that record, so the false information may come from another host' : ''}. If ${ip} is correct, give the host this setting in "hosts": cluster: { bind: ${ip} }. If not, the host may be compromised. ${skipHostHint(host)}`,
  'address-taken': ({ host, holder }: On<{ holder: string }>) =>
    `this host has the same address or WireGuard key as ${holder}. If it is not a clone of that host, it may be compromised. ${skipHostHint(host)}`,
  'network-changed': ({ host, recorded }: On<{ recorded: string }>) =>
    `this host had the address ${recorded}, but the other hosts can no longer reach it over a private network. Open TCP port 7946 on this host. If the host has moved, set "wireguard: true". ${skipHostHint(host)}`,
  'tunnel-full': (_fields: On) => 'the WireGuard network has no free IP address left for this host',
  'no-service-address': ({ service }: { service: string }) =>
    `${service} has not been assigned an address yet, so its host cannot be skipped`,

  // The load balancers
  'balancers-change': ({ from, to, token }: { from: Names; to: Names; token: string }) =>
    [
      `the load balancers run on ${joinNames(from)}, but muster.yaml chooses ${joinNames(to)}, because the default is the first two hosts`,
      `To keep them where they are, add this line: balancers: ${formatYamlList(from)}`,
      `To move them, ${shell`add --accept ${token}`}. Then point your DNS records to the new load balancers`,
    ].join('\n'),
  'false-balancer': ({ host }: On) =>
    `this host claims to be a load balancer, but it isn't one in muster.yaml, and none of the load balancers in muster.yaml confirms the claim. A load balancer gets secrets that other hosts do not get. If you trust this host, add it to "balancers" alongside the others. If not, it may be compromised. ${skipHostHint(host)}`,
  'balancer-key-elsewhere': ({ node }: { node: string }) =>
    `a new load balancer needs the balancer key from ${node}. Add that host to "hosts"`,
  'balancer-left-out': ({ node }: { node: string }, { application }) =>
    `the load balancer ${node} routes requests to ${application}, but this deploy would not update its routes. Add that host to "hosts"`,
  'port-taken': ({ program = 'another program', port, free }: Listener & { free: Names }) =>
    `${program} is already listening on port ${port}, so this host cannot be a load balancer. Stop and disable that program${free.length > 0 ? `, or add this line to muster.yaml and point your DNS records there: balancers: ${formatYamlList(free)}` : ''}`,

  // The code and the secrets
  'submodule-empty': ({ path }: { path: string }) =>
    `the submodule ${path} is empty. Run: git submodule update --init --recursive`,
  'include-missing': ({ path }: { path: string }) =>
    `include: ${path} does not exist. Create it before you deploy`,
  'file-not-sent': ({ setting, path }: NamedFile) =>
    `${setting}: ${path} is not among the files that are sent. If git ignores it, add it to "include"`,
  'path-is-link': ({ setting, path }: NamedFile) =>
    `${setting}: ${path} is a symbolic link, which a deploy does not follow. Use the path of its target, or replace the link with the file itself`,
  'runtime-invalid': ({ name, ranges }: { name: string; ranges: readonly VersionRequirement[] }) =>
    `${versionRangesText(ranges)} is not a valid version of ${name}`,
  'runtime-unfit': (unfit: Contradiction & { written: string }) => versionConflictText(unfit),
  'runtime-missing': ({ name, ranges }: { name: string; ranges: readonly VersionRequirement[] }) =>
    `npm's registry has no version of ${name} for ${versionRangesText(ranges)}. Allow a wider range of versions, or use a Dockerfile`,
  'lfs-pointers': ({ paths }: { paths: Names }) =>
    `the commit has only a Git LFS pointer for ${joinNamesTruncated(paths)}. To send the content, install Git LFS, and run: git lfs install && git lfs pull\nTo leave a file out, mark it as export-ignore in .gitattributes`,
  'hook-not-executable': ({ setting, path }: NamedFile) =>
    `${setting}: ${path} is not executable. Run chmod +x on it, and commit the change`,
  'hook-ignores-action': ({ setting, path }: NamedFile, { manual }) =>
    `${setting}: ${path} does not read MUSTER_ACTION. The hook must move the traffic only when that environment variable is "activate". See ${manual}/guides/high-availability.md`,
  'hook-without-path': ({ setting, program, path }: NamedFile & { program: string }) =>
    `${setting}: the hosts would look for ${program} among their installed programs. To run the file in your repository, write ./${path}`,
  'variable-unset': (
    {
      variable,
      setting,
      running,
    }: {
      variable: string
      setting: string
      running: { service: string; name: string } | On<{ path: string }> | undefined
    },
    { fileOption },
  ) => {
    const problem = `${setting}: the environment variable ${variable} is not set. Add it to ${VARIABLES_FILE}, which is not in git, or set it in your environment`
    if (running === undefined) return `${problem}. For a literal $, write $$`
    if ('path' in running)
      return `${problem}. The values currently in use are on ${running.host}, in ${running.path}`
    return `${problem}. To see the value currently in use: ${shell`muster run ${running.service}`}${fileOption}${shell` -- printenv ${running.name}`}`
  },
  'secret-goes-back': ({ settings, user }: { settings: Names; user: string }) =>
    `this deploy would revert ${joinNamesTruncated(settings)} to an earlier value. Your ${VARIABLES_FILE} or your environment may be out of date; the last deploy was by ${user}. If you want the earlier value, add --force`,
  'name-in-use': (_fields: object, wording) => `${nameInUseText(wording)}. Then run: muster deploy`,
  'other-application': ({ commit, domain }: { commit: string; domain: string }, wording) =>
    `${nameInUseText(wording)}. If it is the same application, fetch its commit ${commit}, or keep ${domain} in "domains" for one deploy`,
  'commit-missing': ({ commit, user }: { commit: string; user: string }) =>
    `${user} deployed the commit ${commit}, which your code doesn't include. Get that commit first, for example with: git pull\nTo deploy without that commit, add --force`,
  'code-was-left': (left: ReleaseRef, { fileOption }) =>
    `${releaseText(left)} was rolled back, and this deploy would bring it back. Commit a fix first, or revert that commit\nIf that release did not cause the problem: ${shell`muster deploy --force`}${fileOption}`,

  ...DATA_REFUSALS,
  ...ACCESS_REFUSALS,
  ...SCALE_REFUSALS,

  // A rollback or a removal
  'not-deployed': (_fields: object, { application }) => `${application} is not deployed on these hosts`,
  'was-removed': (_fields: object, { application, fileOption }) =>
    `${application} was removed, and the hosts no longer have its secrets. To start it again: muster deploy${fileOption}`,
  'no-such-release': ({
    wanted,
    known,
  }: {
    wanted: string | undefined
    known: readonly (ReleaseRef & { runs: boolean; isLeft: boolean })[]
  }) => {
    const list = known.map(
      each =>
        releaseText(each) +
        (each.runs ? ', which is running' : each.isLeft ? ', which was rolled back' : ''),
    )
    return `there is no ${wanted === undefined ? 'earlier release' : shell`release ${wanted}`}${list.length > 0 ? `. The hosts have ${list.join('; ')}` : ''}`
  },
  'release-unconfirmed': (past: On<ReleaseRef>, wording) =>
    `this host has ${releaseText(past)}, but no load balancer confirms that release. If you trust this host, run: ${rollbackCommandText(past, wording)}`,
  'release-before-clean': (past: ReleaseRef, wording) =>
    `${releaseText(past)} is from before the deploy with --clean, so it may still be vulnerable, and its build may contain the old secrets. To roll back anyway: ${rollbackCommandText(past, wording)}`,
  'release-lacks-routes': (past: ReleaseRef, wording) =>
    incompleteReleaseText(
      past,
      'no load balancer has its routes, with their passwords and protections',
      wording,
    ),
  'release-lacks-service': (past: ReleaseRef & { service: string; hosts: Names }, wording) =>
    incompleteReleaseText(
      past,
      `${past.service} ran on ${joinNames(past.hosts) || 'other hosts'}, and none of the current hosts has that service`,
      wording,
    ),
  'release-lacks-files': (past: ReleaseRef & { hosts: Names }, wording) =>
    incompleteReleaseText(
      past,
      `no host has the release's files for ${joinNames(past.hosts)}`,
      wording,
    ),
  'protection-removed': (past: ReleaseRef & { key: string; pool: string }, wording) =>
    `anyone could access ${past.pool} after this rollback, because the earlier release has no ${past.key}. To keep that protection, undo your changes with git revert, and then run muster deploy\nTo roll back anyway: ${rollbackCommandText(past, wording)} --force`,
} satisfies Table

/** Notes and warnings. The command prints each of them once, and continues. */
const NOTES = {
  'going-back': (past: ReleaseRef) => `rolling back to ${releaseText(past)}`,
  'values-go-back': ({ names }: { names: Names }) =>
    `warning: the rollback restores the earlier values of: ${names.join(', ')}`,
  uncommitted: ({ paths }: { paths: Names }) =>
    `uncommitted changes are not deployed: ${joinNamesTruncated(paths)}. To include them, add --dirty`,
  'node-chosen': ({ version }: { version: string }) =>
    `using Node ${version}. To stay on this major version, add: runtimes: { node: "${Number.parseInt(version, 10)}" }`,
  'language-downloaded': ({
    language,
    version,
    range,
    found,
  }: Record<'language' | 'version' | 'range' | 'found', string>) =>
    `${language} ${version} comes from mise, because "${range}" is required but the system has ${found || 'none'}`,
  'language-differs': (other: On<Contradiction & { found: string }>) =>
    `note: ${versionConflictText(other)}`,
  'runtime-differs': (other: Contradiction & { written: string }) =>
    `note: ${versionConflictText(other)}`,
  'whole-folder-served': ({ service, isPhp }: { service: string; isPhp: boolean }) =>
    `note: ${service} serves its whole directory. Anyone can ${isPhp ? 'run every PHP file outside vendor/, and ' : ''}download all HTML, CSS, JavaScript, images, fonts and media, and every ${isPhp ? '' : '.json, .xml, .csv, .md, '}.txt, .pdf and .zip. To choose the files yourself, move them into a directory, and name it in "${isPhp ? 'php' : 'static'}"`,
  'data-not-served': ({ service, paths }: { service: string; paths: Names }) =>
    `note: ${service} does not serve the data in ${joinNames(paths)}. If users must be able to download some of these files, such as uploaded images, list their directory in "public_data". Never list a directory that contains a database`,
  'protected-code-open': ({ service, keys, others }: { service: string; keys: Names; others: Names }) =>
    `warning: ${service} has ${joinNames(keys)}, but the same code runs without that protection as ${joinNames(others)}. The protected pages may therefore be reachable through another domain, or another spelling of the path. Protect them in the application as well`,
  'secrets-change': ({ settings }: { settings: Names }) =>
    `note: this deploy changes ${joinNamesTruncated(settings)}`,
  'commit-diverged': ({ commit, user }: { commit: string; user: string }) =>
    `warning: ${user} deployed the commit ${commit}, which is not in your branch. This deploy replaces it`,
  'left-code-returns': (left: ReleaseRef & { user: string }) =>
    `note: ${left.user} rolled back ${releaseText(left)}. This deploy brings its changes back, unless this commit fixes or reverts them`,
  'several-builds': (
    { part, kinds }: { part: string; kinds: readonly { kind: string; hosts: Names }[] },
    { application },
  ) =>
    `note: the hosts run ${kinds.length} different platforms, so ${part === 'app' ? application : part} is built ${kinds.length} times (${kinds.map(({ kind, hosts }) => `${joinNames(hosts)}: ${kind}`).join('; ')}). Separate builds can produce different files (Next.js builds do), so a page from one host may not work with the scripts from another. Use the same platform on all hosts`,
  'services-removed': ({ services }: { services: Names }) =>
    `this deploy removes ${services.join(', ')}`,
  ...DATA_NOTES,
  ...ACCESS_NOTES,
  ...SCALE_NOTES,
  'in-clear': ({ hosts }: { hosts: Names }) =>
    `note: the other hosts reach ${joinNames(hosts)} ${UNENCRYPTED_TRAFFIC_WARNING}`,
  'tunnel-incomplete': ({ peers }: On<{ peers: Names }>) =>
    `note: ${joinNames(peers)} has no tunnel to this host yet. The tunnel is set up by the next deploy that reaches both that host and a load balancer`,
  'hosts-skipped': (
    {
      hosts,
      hasNewKey,
      release,
      isRemoval,
    }: { hosts: Names; hasNewKey: boolean; release: string | undefined; isRemoval: boolean },
    { fileOption },
  ) => {
    const command = release
      ? shell`muster rollback ${release}`
      : isRemoval
        ? 'muster deploy --remove'
        : 'muster deploy'
    return `note: when ${joinNames(hosts)} is back, ${hasNewKey ? 'name the old and the new load balancer in "balancers", and ' : ''}run: ${command}${fileOption}`
  },
  'hosts-dropped': ({ ips }: { ips: Names }, { fileOption }) =>
    `note: ${joinNames(ips)} is no longer in muster.yaml, and gets no more requests. To remove it from the cluster: muster deploy${fileOption}`,
  'balancer-without-routes': ({ nodes }: { nodes: Names }) =>
    `note: ${joinNames(nodes)} is a load balancer in this cluster, but gets no routes, because it is skipped or not in "hosts"`,
  'hook-moves-visitors': ({ domains, withOthers }: { domains: Names; withOthers: boolean }) =>
    `note: when this deploy is complete, balancer.failover.hook sends the traffic for ${joinNames([...domains, ...(withOthers ? ['the other applications'] : [])])} to the active load balancer`,
  'stays-last-balancer': (_fields: On) => 'remains a load balancer until another host becomes one',
  'stays-balancer-for': ({ applications }: On<{ applications: Names }>) =>
    `remains a load balancer for ${joinNames(applications)}`,
  'stays-balancer-in-dns': ({ domain }: On<{ domain: string }>) =>
    `remains a load balancer, because ${domain} resolves to it. Change the DNS records, wait for the TTL to expire, and deploy again`,
  'neighbour-without-routes': ({ application }: { application: string }) =>
    `warning: none of these load balancers has the routes of ${application}. Run muster deploy in that application's directory. Its services and data stay as they are`,
  'neighbour-incomplete': ({ application, lacks }: { application: string; lacks: Names }) =>
    `note: ${application} must be deployed separately to get ${joinNames(lacks)}`,
  'neighbour-not-copied': ({
    application,
    problem,
  }: On<{ application: string; problem: string | undefined }>) =>
    `note: ${application} must be deployed separately, because it cannot be copied to this host${ifKnown`: ${problem}`}`,

  // The following notes arise while the steps are running, rather than during planning.
  overtaken: (_fields: object) =>
    'another deploy started first and may have changed the hosts; planning again',
  'assets-missing': ({ problem }: On<{ problem: string }>) =>
    `warning: the assets of the previous release are missing here: ${problem}`,
  'not-demoted': ({ problem }: On<{ problem: string }>) =>
    `warning: this host remains a load balancer: ${problem}`,
  'not-pruned': ({ problem }: { problem: string }) =>
    `warning: old releases were not deleted, and no data was set aside: ${problem}`,
  'single-points': ({ lines }: { lines: Names }) => lines.map(line => `note: ${line}`).join('\n'),
} satisfies Table

/** The things that a dry run can't determine, because they depend on the results of earlier steps. */
const LATER = {
  'after-upgrade': ({ hosts }: { hosts: Names }) =>
    `all other steps, because Muster has to be upgraded on ${joinNames(hosts)} first`,
  'private-network': ({ hosts }: { hosts: Names }) =>
    `whether the other hosts can reach ${joinNames(hosts)} over a private network. If not, Muster sets up WireGuard`,
  'after-loading': (_fields: object) =>
    'the build and the switch, which come after the snapshots are loaded',
  'release-works': (_fields: object) =>
    'whether the release builds, is compatible with the other settings on each host, and works',
} satisfies Table

export type Refusal = Coded<typeof REFUSALS>
export type Note = Coded<typeof NOTES>
export type UndeterminedRemark = Coded<typeof LATER>
export type Remark = Refusal | Note | UndeterminedRemark

export function isRefusal(remark: Remark): remark is Refusal {
  return remark.code in REFUSALS
}

export function isUndeterminedRemark(remark: Remark): remark is UndeterminedRemark {
  return remark.code in LATER
}

/**
 * Returns the key by which notes are deduplicated. A command plans several times, but prints only one
 * note for each key.
 */
export function computeNoteKey(note: Note): string {
  const keys = ['code', 'host', 'application', 'volume', 'replica', 'service', 'language', 'release']
  return Object.entries(note)
    .filter(([key]) => keys.includes(key))
    .join()
}

export function remarkText(remark: Remark, wording: MessageContext): string {
  const row = { ...REFUSALS, ...NOTES, ...LATER }[remark.code] as (
    fields: Remark,
    wording: MessageContext,
  ) => string
  return row(remark, wording)
}

/** Thrown when the plan refuses the command. Use `remarkText` to format each refusal. */
export class DeployRefusedError extends MusterError {
  readonly code = 'DEPLOY_REFUSED'
  readonly refusals: readonly Refusal[]

  constructor(...refusals: readonly Refusal[]) {
    super(refusals.map(({ code }) => code).join(', '))
    this.refusals = refusals
  }
}

/** Formats a release for messages, for example `release 4f2a9c1d03be (commit 3f9c2a7)`. */
export function releaseText({ release, commit }: ReleaseRef): string {
  return shell`release ${releaseNameOf(release)}` + ifKnown` (commit ${commit})`
}

function skipHostHint(host: string): string {
  return shell`To continue without it, add --skip ${host}`
}

function joinNamesTruncated(names: Names): string {
  const count = names.length
  const shown = count > 5 ? names.slice(0, 4) : names
  return joinNames(count > shown.length ? [...shown, `${count - shown.length} more`] : shown)
}

function versionRangesText(ranges: readonly VersionRequirement[]): string {
  return joinNames([...new Set(ranges.map(({ from, range }) => `"${range}" in ${from}`))])
}

/**
 * A declared language version that conflicts with the version in use. `wanted` is a range that
 * satisfies all declarations of that language.
 */
type Contradiction = Declaration & { wanted: string; found?: string; written?: string }

function versionConflictText({ from, language, range, wanted, found, written }: Contradiction): string {
  const actual = written === undefined ? `this system has ${found}` : `"runtimes" has ${written}`
  const advice =
    language === 'php'
      ? 'With a Dockerfile, you can use any version'
      : `Write: runtimes: { ${language}: "${wanted}" }`
  return `${from} asks for ${language} ${range}, but ${actual}. ${advice}`
}

function nameInUseText({ application, file }: MessageContext): string {
  return `these hosts already have an application called ${application}. If this is a different application, change "name" in ${file}`
}

function rollbackCommandText({ release }: ReleaseRef, { fileOption }: MessageContext): string {
  return shell`muster rollback ${release}` + fileOption
}

function incompleteReleaseText(
  past: ReleaseRef,
  reason: string,
  { fileOption }: MessageContext,
): string {
  return `${releaseText(past)} is not complete: ${reason}. To build it again, revert the later commits, and run: muster deploy${fileOption}`
}
