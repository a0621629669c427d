/** The problems and notes of `muster init`: each code with its fields and its sentence. */
import { ifKnown, say, shell } from '../../base/tools/index.ts'
import type { LeftOutSetting } from '../../config/index.ts'
import type { PortHolder } from './host.ts'
import { inline } from './yaml-values.ts'

/** Why `muster init` writes nothing. */
export type InitProblem = MessageOf<typeof PROBLEMS>
/** Things that the user should know after `muster init`. */
export type Note = MessageOf<typeof NOTES>

/**
 * The union of all messages in a table of sentences. A message is a `code` with the fields that its
 * sentence needs.
 */
type MessageOf<Table> = {
  [Code in keyof Table]: { readonly code: Code } & (Table[Code] extends (fields: infer Fields) => string
    ? Readonly<Fields>
    : unknown)
}[keyof Table]

type TakenPort = PortHolder & { readonly port: number }

/** Returns the sentence for a problem or a note. */
export function sentenceFor(message: InitProblem | Note): string {
  const sentence = { ...PROBLEMS, ...NOTES }[message.code]
  return typeof sentence === 'string' ? sentence : sentence(message as never)
}

const BALANCER_KEY = 'It is in /etc/muster/muster.yaml of the other balancers, at balancer_key'

const OWN_SETTINGS = 'To set up this balancer without a copy, add --own-settings'

const NOT_COPIED: Readonly<Record<LeftOutSetting['why'], string>> = {
  command: 'no host runs a command of another one. Read it, and copy the scripts that it names',
  code: 'HAProxy could run programs by it. Read it, and copy the files that it names',
  file: 'it names a file. Copy that by hand',
  host: 'it may be right only there',
}

const PROBLEMS = {
  configured:
    '/etc/muster/muster.yaml exists. To change what this host does, edit it and run `muster apply`. To begin anew, add --force; the old file is kept as muster.yaml.old',
  'agent-runs': ({ pid }: { pid: number | undefined }) =>
    say`an agent runs on this host. Stop it first: ${shell`systemctl stop muster`}${ifKnown`, or ${pid && shell`kill ${pid}`}`}`,
  'site-port': ({ process, port, unit, hasNoPool }: TakenPort & { hasNoPool?: boolean }) =>
    say`${process} listens on port ${port}, which the balancer needs.${ifKnown` To stop it: ${unit && shell`systemctl disable --now ${unit}`}.`} To use another port` +
    (hasNoPool
      ? ', write into muster.yaml: balancer: { frontends: { http: { bind: ":8080" } } }'
      : ': --listen :8080'),
  'https-port': ({ process, port, unit }: TakenPort) =>
    say`${process} listens on port ${port}, which the balancer needs for HTTPS.${ifKnown` To stop it: ${unit && shell`systemctl disable --now ${unit}`}`}`,
  'copied-port': ({ process, port, unit }: TakenPort) =>
    say`${process} listens on port ${port}, which the settings of the other balancer need.${ifKnown` To stop it: ${unit && shell`systemctl disable --now ${unit}`}.`} ${OWN_SETTINGS}`,
  'app-port': ({
    process,
    port,
    unit,
    keyInput,
    importOptions,
  }: TakenPort & { keyInput: string; importOptions: string }) => {
    const problem = say`${process} listens on port ${port}, which the application needs. If it is the application, stop it, because Muster starts it`
    if (unit === undefined) return `${problem}. To use another port: --port`
    return say`${problem}: ${shell`systemctl disable --now ${unit}`}. To keep the settings of its unit: ${keyInput}${shell`muster import "$(systemctl show -P FragmentPath ${unit})"`}${importOptions}`
  },
  'serf-runs': ({ process }: { process: string }) =>
    say`${process} is a Serf agent. Muster takes its place: stop it first`,
  'no-haproxy': 'HAProxy is missing. To install it: apt install haproxy',
  'own-haproxy':
    'somebody has changed /etc/haproxy/haproxy.cfg. To keep that site: muster import /etc/haproxy/haproxy.cfg. To begin without it, add --force',
  'no-directory': ({ dir }: { dir: string }) =>
    say`there is no directory ${dir}. Name that of the application: --dir /srv/app`,
  'no-user': ({ user }: { user: string }) =>
    say`there is no user ${user}. To add it: ${shell`useradd --system ${user}`}`,
  'closed-directory': ({ user, dir }: { user: string; dir: string }) =>
    say`user ${user} cannot enter ${dir}. Move the application, for example to /srv/app, or choose another user with --user`,
  'no-program': ({
    program,
    dir,
    debianPackage,
  }: {
    program: string
    dir: string
    debianPackage: string | undefined
  }) =>
    say`${program} was not found in ${dir} or in the PATH of services.${ifKnown` To install it: ${debianPackage && shell`apt install ${debianPackage}`}.`} If it is in another place, write its whole path`,
  'scale-without-run':
    "--scale is a setting of the application, and this host runs none. Add --run 'COMMAND', or give --scale on the hosts that run it",
  'no-ip': 'this host has no address that other hosts can reach. Name one: --bind IP',
  'name-taken': ({ name, ip, freeName }: { name: string; ip: string; freeName: string }) =>
    say`the ring already has a host ${name}, at ${ip}. Choose another name: ${shell`--name ${freeName}`}`,
  'needs-key': ({ peer }: { peer: string }) =>
    say`the ring key is missing: --key-file FILE. To see it, run on ${peer}: muster keys --list`,
  'wrong-key': ({ peer }: { peer: string }) =>
    say`this is not the ring key of ${peer}. To see it, run there: muster keys --list`,
  'needs-balancer-key': `this balancer needs the balancer key, to share certificates and addresses with the others. Put it after the ring key into the file of --key-file. ${BALANCER_KEY}`,
  'model-silent': ({
    balancer,
    address,
    detail,
  }: {
    balancer: string
    address: string
    detail: string
  }) =>
    say`the settings of balancer ${balancer} cannot be copied, because its agent does not answer on ${address} (${detail}). Firewalls must let this TCP port through between the balancers. ${OWN_SETTINGS}`,
  'model-key': ({ balancer }: { balancer: string }) =>
    say`the settings of balancer ${balancer} cannot be copied, because it has another balancer key, or none. See balancer_key in its /etc/muster/muster.yaml. ${OWN_SETTINGS}`,
  'model-invalid': ({ balancer }: { balancer: string }) =>
    say`the settings of balancer ${balancer} cannot be copied, because its answer is not valid here. It may be starting, or have another version: compare muster version on both hosts. ${OWN_SETTINGS}`,
}

const NOTES = {
  copied: ({ balancer, address }: { balancer: string; address: readonly string[] }) =>
    say`copied the settings of balancer ${balancer}${ifKnown`, with the shared address ${address}`}`,
  'left-out': ({ path, value, why }: LeftOutSetting) =>
    `${say`not copied, because ${NOT_COPIED[why]}:`}\n  ${path}: ${inline(value)}`,
  'unused-options': ({ balancer, unused }: { balancer: string; unused: readonly string[] }) =>
    say`without effect, because the settings come from ${balancer}: ${unused}. ${OWN_SETTINGS}`,
  'not-copied':
    'no settings were copied, because no other balancer could be asked with the balancer key. If there is one, copy its sections balancer and acme into muster.yaml, and run: muster apply',
  silent: ({ peer }: { peer: string }) =>
    say`${peer} does not answer, and this host keeps trying. An agent must run there, and firewalls must let gossip through: port 7946, TCP and UDP`,
  'other-program': ({ own, service }: { own: string; service: string }) =>
    say`your shell finds ${own}, but the application will run with ${service}. To use yours, set the whole PATH in \`env\` of the service in muster.yaml`,
  'one-per-host': ({ port }: { port: number }) =>
    say`only one replica can have port ${port}, so each host runs at most one. If the application reads the variable PORT, write "port: auto" in muster.yaml`,
  'release-later':
    'the release runs before each deploy, and has not run yet. To run it now: muster restart web --release',
  'other-port': ({ process, gossipPort }: { process: string; gossipPort: number }) =>
    say`${process} uses the port of gossip, as Docker Swarm does. So Muster uses port ${gossipPort} on this host`,
  'several-ips': ({ bind, others }: { bind: string; others: readonly string[] }) =>
    say`other hosts reach this one at ${bind}. It also has ${others}. To use another address, change the section cluster in muster.yaml`,
  'public-ip': ({
    bind,
    gossipPort,
    peerPort,
  }: {
    bind: string
    gossipPort: number
    peerPort: number
  }) =>
    say`${bind} is a public address. In the firewall, open port ${gossipPort}, port ${peerPort} and that of the application only to your own hosts`,
  'no-balancer-key': `this balancer has no balancer key. Before it serves HTTPS, add cluster.balancer_key to its muster.yaml. ${BALANCER_KEY}`,
  'no-key': ({ peer }: { peer: string }) =>
    say`the ring of ${peer} has no key, so whoever reaches its gossip port can join and get traffic. To make one: muster keygen`,
}

/** Maps the advice code of a failed readiness check to the options of `muster init` that can fix it. */
export const READY_OPTIONS: Readonly<Record<string, string>> = {
  'ready-other-host': '--ready-host NAME',
  'ready-other-path': '--ready PATH, or --ready tcp if no page answers 200',
  'ready-other-request': '--ready-host NAME or --ready PATH',
  'ready-other-port': '--port PORT',
  'ready-no-http': '--ready tcp',
  'ready-more-time': '--ready-timeout TIME',
}
