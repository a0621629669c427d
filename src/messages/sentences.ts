/**
 * The sentence for each code of `codes.ts`. No program reads the sentences, so they can change at any time.
 * A sentence with fields is a function. It must not throw if a field is missing: write `list?.[0]`.
 */
import type { DriftReport, MissingSetting } from '../haproxy/index.ts'
import type { Detection } from '../pool/index.ts'
import { ADDRESS_SENTENCES } from './addresses.ts'
import type { CodedMessage, Sentences, TrafficNeed } from './codes.ts'
import { CONTAINER_SENTENCES } from './containers.ts'
import { age, count, ifKnown, quoteLine, say, share, size, utc } from '../base/index.ts'
import type { ReplaceCause } from '../supervisor/index.ts'
import type { Cause } from '../placement/index.ts'

/** A shell or a container engine reports a signal as 128 plus its number. */
const SIGNAL_STATUSES: Readonly<Record<string, string>> = {
  129: 'signal 1, SIGHUP',
  130: 'signal 2, SIGINT',
  131: 'signal 3, SIGQUIT',
  132: 'signal 4, SIGILL: the program may be built for another processor',
  134: 'signal 6, SIGABRT',
  135: 'signal 7, SIGBUS',
  136: 'signal 8, SIGFPE',
  137: 'signal 9, SIGKILL: perhaps for want of memory',
  139: 'signal 11, SIGSEGV',
  141: 'signal 13, SIGPIPE',
  143: 'signal 15, SIGTERM',
  159: 'signal 31, SIGSYS',
}
const NOT_KEPT: Readonly<Record<string, string>> = {
  memory: 'which is in memory, and lost at each boot. Move state_dir to a disk',
  container: 'which is lost with this container. Mount a named volume there',
  'anonymous-volume':
    'a volume without a name, which a new container does not get. Mount a named volume there',
}
const IGNORE_PIPE =
  ' (systemd and supervisord ignore that signal; for a process, `ignore_sigpipe: true` does the same)'
const CRLF = '; the script has the line ends of Windows. Convert it, for example with dos2unix'

const OTHER_KEY =
  'uses a ring key that this node does not have. All hosts need the same key. To compare: muster keys --list. On the wrong host, write the right one at `encrypt` in muster.yaml (in a container: MUSTER_CLUSTER_ENCRYPT), then restart its agent'
const MAKE_KEY =
  'make one with muster keygen, and write it as cluster.encrypt into muster.yaml of every host'

const outlierFault = (cause: unknown) =>
  cause === 'hung' ? 'accepts requests and answers none' : 'answers with errors'

/** Explains the states of servers and services, refused drains, and warnings. */
export const REASONS: Sentences<CodedMessage, 'code'> = {
  ...ADDRESS_SENTENCES,
  ...CONTAINER_SENTENCES,

  new: 'new',
  announced: 'announced ready',
  alive: "alive; in traffic while HAProxy's checks pass",
  unchecked: 'alive, waits for its first good check',
  unproven: ({ problem }) => say`waits for its first good probe${ifKnown`: ${problem}`}`,
  'ejected-flapping': ({ forMs }) => say`it failed too often; traffic resumes in ${age(forMs)}`,
  ejected: ({ cause }) => say`it ${outlierFault(cause)}, while others answer`,
  outdated: 'its host has missed a deploy; muster restart there admits it again',
  'backup-line': 'the template makes it a backup; it gets requests only while no active server is up',
  disabled: ({ place }) =>
    say`the template has it disabled (${place}); to use it, remove \`disabled\` there, then run muster apply`,
  draining: 'its own agent drains it',
  drained: ({ by, since, note, undo, heldBack }) =>
    say`drained by ${by}${ifKnown` since ${utc(since)}`}${ifKnown`: ${note}`}${ifKnown`; to undo: muster drain --undo ${undo}`}${ifKnown`; still in traffic, because pool ${heldBack} has no other live server`}`,
  emptied: ({ by }) => say`${by} has drained its host; it serves until another host has replaced it`,
  failed: 'its member failed, but HAProxy checks the server itself',
  'failed-answers': 'its member failed, but it answers this balancer; HAProxy does not check it',
  'failed-silent': 'its member failed, and it does not answer this balancer; HAProxy does not check it',
  'failed-unproven': 'its member failed before the first good probe',
  'failed-draining': 'its member failed while the server was drained',
  'failed-down':
    'its member failed and its checks failed; it stays out until its agent is back, because another program may have its address. If you know better: muster drain --undo MEMBER',
  'container-gone': 'its container has ended, and something else has its address',
  left: ({ requests, lateMs }) =>
    say`its member left${ifKnown`; ${count(requests, 'open request')}`}${ifKnown`; the drain ended after ${age(lateMs)}`}`,
  reaped: 'its member was reaped',
  withdrawn: 'its member withdrew it',
  moving: 'its member has moved, and the server at the new address is not ready yet',
  replaced: ({ by }) => say`${by} has its address now`,
  unclaimed: ({ forMs }) =>
    say`no member announces it; if none does within ${age(forMs)}, it will be drained`,
  'unclaimed-unjoined': 'found in HAProxy; this node has not joined the ring yet',
  'unclaimed-unknown':
    "no member announces it, and less than half of HAProxy's servers are announced so far; it stays while checks pass",
  'unclaimed-last': 'no member announces it, but it is the last server of its pool',
  'unclaimed-leaves': ({ requests, lateMs }) =>
    say`no member announced it${ifKnown`; ${count(requests, 'open request')}`}${ifKnown`; the drain ended after ${age(lateMs)}`}`,
  'unclaimed-unread': ({ list }) => say`found in HAProxy; it stays until ${list} can be used`,
  listed: ({ list }) => say`listed in ${list}`,
  backup: 'its list gives it a lower priority; it gets requests when no other server does',
  'list-new': ({ list }) => say`new in ${list}; it gets requests when it has answered a probe`,
  'list-drains': ({ list, why }) => say`${list} ${why}`,
  'list-lost': ({ list }) => say`${list} has lost it, perhaps by mistake; it stays while it answers`,
  'list-unknown-down': ({ list }) =>
    say`it was down, so another program may have its address. It stays out until ${list} can be read again, or the pool needs it`,
  'list-lost-down': ({ list }) => say`${list} has lost it, and it has stopped answering`,
  'unlisted-waits':
    'no provider of its pool lists it; it stays a while, because no other server takes traffic yet',
  unlisted: ({ requests, lateMs }) =>
    say`no provider of its pool lists it${ifKnown`; ${count(requests, 'open request')}`}${ifKnown`; the drain ended after ${age(lateMs)}`}`,
  vanished: 'not in HAProxy any more',
  'no-pool': 'its pool is not in the configuration any more',
  'checks-pass': "HAProxy's checks pass again",
  'checks-fail': "HAProxy's checks fail",
  maintenance: 'it is switched off in HAProxy',
  'not-placed': 'HAProxy does not have it yet',

  'asked-to-stop': 'asked to stop',
  'being-replaced': ({ cause }) => say`is replaced${ifKnown`, because ${replaceCauseText(cause)}`}`,
  exited: ({ status, orSignal, background, line, hasCrlf }) =>
    ifKnown`exit status ${status}, and process ${background} was left in the background and killed: the command must run in the foreground` ||
    say`${ifKnown`exit status ${status}` || 'ended, exit status unknown'}${ifKnown`, or ${orSignal}` || ifKnown` (${SIGNAL_STATUSES[say`${status}`]})`}${ifKnown`: ${quoteLine(line)}`}${hasCrlf === true ? CRLF : ''}`,
  'stop-timeout': ({ timeoutMs }) =>
    say`killed by SIGKILL, because it still ran ${age(timeoutMs)} after its stop signal`,
  killed: ({ signal, line }) =>
    say`killed by ${signal}${signal === 'SIGPIPE' ? IGNORE_PIPE : ''}${ifKnown`: ${quoteLine(line)}`}`,
  'out-of-memory': ({ line }) =>
    say`killed by the kernel: it needed more memory than \`mem_limit\` allows${ifKnown`: ${quoteLine(line)}`}`,
  'not-started': ({ words, line }) => say`${words}${ifKnown`: ${quoteLine(line)}`}`,
  'probe-failed': ({ problem }) => say`the readiness check fails: ${problem}`,
  'ready-timeout': ({ timeoutMs, problem, line }) =>
    say`stopped, because it was not ready within ${age(timeoutMs)}${ifKnown`: ${problem}`}${ifKnown`; its output: ${quoteLine(line)}`}`,
  'ready-more-time':
    'if it is only slow, raise `ready.timeout`, or move a migration from its command to `release`',
  'ready-other-host': ({ host }) =>
    say`the request had \`Host: ${host}\`. Set \`ready.host\` to a name that the application accepts, as in ALLOWED_HOSTS`,
  'ready-other-path':
    'set `ready.http` to a path that answers 200 without a password. If this answer ends after the start, set `ready.timeout`',
  'ready-other-request': ({ host }) =>
    say`the request had \`Host: ${host}\`. Set \`ready.host\` to a name that the application accepts, or \`ready.http\` to a path that is open to all`,
  'ready-other-port':
    'let it listen on the port in its variable PORT, for example with --port $PORT in its command, or change `port`',
  'ready-other-address': 'let it listen on 0.0.0.0, so that the balancers reach it',
  'ready-no-http': 'to check only that its port opens, write `tcp: true` in place of `ready.http`',
  'ready-redirect': ({ location }) =>
    say`its check sees only a redirect to ${location}, so a broken version can pass. Set \`ready.http\` to a page that answers 200`,
  'ready-http2': ({ pool }) =>
    say`it speaks only HTTP/2, as gRPC does, so its check sees no page${ifKnown`, and it works only behind balancers with \`balancer.pools.${pool}.protocol: h2\`, which muster init --balancer --protocol h2 writes`}`,
  'port-taken': ({ port, holder }) => say`waits for port ${port}, which ${holder} still has`,
  'service-adopted': 'kept running while there was no agent',
  'service-restarted': ({ agoMs, failure }) =>
    say`was started again ${age(agoMs)} ago, after: ${failure}`,
  'service-replaced': ({ cause }) => say`was replaced${ifKnown`, because ${replaceCauseText(cause)}`}`,
  'service-too-large': ({ bytes, limitBytes, lastedMs }) =>
    lastedMs !== undefined
      ? say`is replaced again and again. The last instance used ${size(bytes)} of memory after only ${age(lastedMs)}, and \`mem_limit\` is ${size(limitBytes)}. Raise \`mem_limit\`, or look for a leak`
      : say`uses ${size(bytes)} of memory, and was near or above its \`mem_limit\` of ${size(limitBytes)} right after its start. It is not replaced unless it grows, because a new instance would need as much. Raise \`mem_limit\``,
  'service-changed': 'will be drained and restarted',
  'service-gone': 'not in the configuration any more; it will be drained and stopped',

  'release-done': 'exit status 0',
  'release-stopped': 'it was stopped before its end',
  'release-timeout': ({ timeoutMs }) =>
    say`it was stopped after ${age(timeoutMs)}. If it needs more time, raise \`release_timeout\``,

  'rollout-waits': 'waiting until the old instance may stop',
  'rollout-no-image': ({ problem }) => say`the old instance keeps running: ${problem}`,
  'rollout-no-replica': 'no replica runs on this host now; the next one starts with the new version',
  'rollout-placing': 'waiting until the hosts have started the missing replicas',
  'rollout-outdated': ({ service }) =>
    say`in force, but this host has missed a deploy. When it has the new version, run: muster restart ${service}`,
  'rollout-pulling': 'getting the image',
  'rollout-pull-failed': ({ problem }) => say`this host cannot get the image: ${problem}`,
  'rollout-draining': ({ atMostMs, open }) =>
    say`waiting at most ${age(atMostMs)} (see stop.drain) for ${count(open, 'open request')} of the old instance`,
  'rollout-long-requests': ({ atMostMs, open }) =>
    say`waiting at most ${age(atMostMs)} (see stop.drain) for ${count(open, 'long request')}, such as a WebSocket or a download. The old instance takes new requests meanwhile, because its pool has no other server. With \`port: auto\`, the new one would start now`,
  'rollout-stopping': 'the old instance finishes its open requests, and stops',
  'rollout-starting': ({ problem }) => say`starting${ifKnown`: ${problem}`}`,
  'rollout-entering': ({ balancers }) => say`ready; waiting until it is in traffic on ${balancers}`,
  'rollout-done': ({ pool, unfinished, failed, hasFixedPort }) =>
    say`ready${ifKnown`, and gets requests of pool ${pool}`}${ifKnown`; the old instance was stopped with ${count(unfinished, 'open request')} (stop.drain)`}${ifKnown`; ${count(failed, 'request')} of the pool failed meanwhile, see: muster logs access`}${failed && hasFixedPort ? '. If the only server starts slowly, set port: auto' : ''}`,
  'rollout-ejected': ({ balancers }) =>
    say`the new instance hangs or answers with errors, while other servers answer well. It is ejected on ${balancers}`,
  'rollout-canary-gone': ({ problem }) =>
    say`the first new replica was stopped before it was proved${ifKnown`: ${problem}`}`,
  'rollout-drained': ({ member }) =>
    say`ready, but gets no requests, because it is drained; to undo: muster drain --undo ${member}`,
  'rollout-no-pool': ({ pool }) =>
    say`ready, but gets no requests: no balancer has a pool ${pool}. Correct \`pool\` in muster.yaml here, or add the pool on the balancers`,

  'below-minimum': ({ pool, has, balancer, min, left }) =>
    say`pool ${pool} has ${count(has, 'server')} in traffic on ${balancer} and must keep ${min}; ${left} would remain`,

  'name-clash': ({ name, rival }) =>
    say`${name} has lost its name: another host${ifKnown` (${rival})`} is also called ${name}, so this one does not gossip any more; change node.name here and restart the agent`,
  'name-claimed': ({ name, address, rival }) =>
    say`two hosts are called ${name}: ${address} and ${rival}; ${rival} gets no traffic until its node.name is changed`,
  'key-mismatch': ({ member, ip }) => say`${ifKnown`${member} (${ip})` || ip} ${OTHER_KEY}`,
  'serf-silent': ({ address }) =>
    say`the Serf agent at ${address} does not answer; Muster uses the last known members. To test the agent: serf info -rpc-addr=${address}`,
  'address-gone': ({ place, ip, present }) =>
    say`other hosts cannot reach this one: ${place} has the address ${ip}, but this host now has ${present}. Write that address, or set cluster.interface instead, which follows each change. The agent then starts anew by itself`,
  'next-ring-key':
    'the next start of this agent would use another ring key than the ring has now. If all hosts get that key, restart their agents: muster handover. Otherwise write the key of muster keys --list at cluster.encrypt, or into the file of cluster.keyring',
  'next-balancer-key':
    'cluster.balancer_key has changed, but this agent still uses the old key. To restart the agent: muster handover',
  'rpc-open': ({ address }) =>
    say`whoever reaches ${address}, so each user of this host, can read the ring key and change the ring by Serf's RPC. Set cluster.rpc_auth. Or remove cluster.rpc: Muster's own commands do not need it`,
  'stop-killed': ({ service, timeoutMs }) =>
    say`${service} was killed, because it still ran ${age(timeoutMs)} after its stop signal. Its open work may be lost. If it needs more time, raise services.${service}.stop.timeout. If it ignores the signal, set stop.signal`,
  'stop-waits': ({ service, silent }) =>
    say`${service} is being stopped and waits for an answer from ${silent}`,
  'turn-waits': ({ service, member }) =>
    say`${service} keeps running until ${member} takes traffic, because its pool has no other server`,
  'replica-starts': ({ replica, cause }) =>
    say`replica ${replica} starts${ifKnown`, because ${placementCause(cause)}`}`,
  'replica-stops': ({ replica, cause }) =>
    say`replica ${replica} stops${ifKnown`, because ${placementCause(cause)}`}`,
  'replica-unreachable':
    'it was ready on its host, but the balancers got no good answer from it. It may hang, or a firewall may close its port: `port: auto` takes 20000 to 29999',
  'register-fails': ({ service, place, problem, forMs }) =>
    say`for ${age(forMs)}, this host cannot keep ${service} up to date in ${place}: ${problem}. Services run, start and stop anyway, and the agent keeps trying`,
  'change-waits': ({ outdated, unready }) =>
    say`the change of ${outdated} waits until ${unready?.[0]?.name} is ready${ifKnown` (${unready?.[0]?.reason})`}; repair it and run muster restart ${unready?.[0]?.name}, or apply another configuration`,
  'rolled-back': ({ generation }) =>
    say`the balancer went back to generation ${generation} of the configuration; to use the configuration files again: muster apply`,
  'settings-differ': ({ balancer, paths, isSharing }) =>
    say`balancer ${balancer} and this one differ in ${paths}${isSharing ? ', so a move of the shared address can change what visitors get' : ''}. To make them alike, edit muster.yaml on one of them, and run there: muster apply`,
  'failover-hook-fails': ({ ip, isActive, detail }) =>
    say`balancer.failover.hook fails for ${ip} (${detail}). ${isActive ? 'This balancer holds the address, but visitors may not reach it' : 'This balancer does not hold the address, but visitors may still be sent here'}. The agent keeps trying; repair the command`,
  'container-labels': ({ container, problems }) => say`container ${container}: ${problems}`,
  'host-not-listed': ({ container, member, route, host }) =>
    say`container ${container} on ${member} gets no requests for ${route}, because labels may not take this name. To allow it, add ${quoteLine(host)} to balancer.labels.hosts in muster.yaml of the balancer`,
  'host-closed': ({ container, member, route, host }) =>
    say`container ${container} on ${member} gets no requests for ${route}, because the balancer's muster.yaml uses this name itself. To give it to labels, add ${quoteLine(host)} to balancer.labels.hosts there`,
  'route-taken': ({ container, member, route, first, firstMember }) =>
    say`container ${container} on ${member} gets no requests for ${route}, because container ${first} on ${firstMember} has claimed the name first. Remove one of the two. Replicas need the same rules, and another path of the name needs the same host`,
  'route-refused': ({ container, member, route, problem }) =>
    say`container ${container} on ${member} gets no requests for ${route}: ${problem}. All other sites work`,
  'pool-closed': ({ container, address, member, pool }) =>
    say`${ifKnown`container ${container}` || say`the container at ${address}`} on ${member} gets no requests, because pool ${pool} is closed to labels. To open it, add ${quoteLine(pool)} to balancer.labels.pools in muster.yaml of the balancer`,
  'pool-without-ring': ({ server, pool }) =>
    say`${server} is not taken into pool ${pool}, because the pool is closed to members. If it was in traffic, it stays until a listed server takes over. To open the pool, add ring: true to balancer.pools.${pool}.from in muster.yaml of the balancer`,
  'member-is-listed': ({ server, pool, address }) =>
    say`pool ${pool} has ${address} from a list, and is closed to members. So ${server} cannot drain before a restart, and its open requests may be cut. Add ring: true to balancer.pools.${pool}.from`,
  'list-unknown': ({ pool, list, problem, forMs, kept }) =>
    say`for ${age(forMs)}, pool ${pool} cannot use ${list}: ${problem}. ${kept === 0 ? 'No server is taken out because of that' : say`The last good list stays in force, with ${count(kept, 'server')}`}. Repair it, or change balancer.pools.${pool}.from`,
  'list-shrunk': ({ pool, list, listed, kept, why }) =>
    say`${list} has ${listed === 0 ? 'no server' : say`only ${count(listed, 'server')}`} for pool ${pool}${ifKnown` (${why})`}${kept === 0 ? '' : say`. It may have lost its data, so the pool keeps ${count(kept, 'former server')} while the checks pass${listed === 0 ? '' : ', for a minute'}. If they are meant to go, stop them, or use muster drain`}`,
  'list-refused': ({ pool, list, entries }) =>
    say`pool ${pool} uses ${list} without some of its entries: ${entries}`,
  'list-ignored': ({ pool, list, entries }) =>
    say`in ${list} of pool ${pool}, this has no effect: ${entries}`,
  'server-is-frontend': ({ server, pool, address }) =>
    say`${server} gets no requests for pool ${pool}, because ${address} is the balancer's own address. Give the application another port`,
  'member-unconfirmed': ({ member, address }) =>
    say`${member} gets no requests yet, because it has not answered a ping of this balancer. Open ${address} for TCP from the balancers. If no agent runs there, somebody has replayed its packets`,
  'no-ring-key': ({ address }) =>
    say`gossip on ${address} has no ring key, so everybody who reaches this port can join, and get requests of the site; ${MAKE_KEY} (in a container: MUSTER_CLUSTER_ENCRYPT)`,
  'stranger-packets': ({ ip }) =>
    say`${ip} sends packets that this node cannot read, and they have no effect. If it is a host of yours, it ${OTHER_KEY}`,
  'routes-without-key': `host names in labels of containers count only for the balancer of their own host, because agents ask each other only with a ring key; ${MAKE_KEY}`,
  'cannot-ask': ({ purpose, node, problem }) =>
    purpose === 'scale'
      ? say`this agent cannot ask ${node}, so the number of replicas can be wrong for the traffic, and a surplus replica can stop too early: ${problem}`
      : purpose === 'state'
        ? say`this agent cannot ask ${node}, so it may miss a drain, a number of muster scale or a deploy: ${problem}`
        : say`this agent cannot ask ${node}, so it may not replace a server that hangs or fails: ${problem}`,
  'disk-full': ({ path }) =>
    say`the disk of ${path} is full. Services keep running, but their logs lose older lines, and their own files cannot grow. Free some space: df ${path}`,
  'sink-fails': ({ sink, hosts, problem, forMs }) =>
    say`log.ship.${sink} on ${hosts} has failed for ${age(forMs)}: ${problem}. Services and requests are not affected. The lines wait on the disk, up to log.ship_max_bytes for each log`,
  'sink-behind': ({ sink, hosts, behindMs, bytes }) =>
    say`log.ship.${sink} on ${hosts} is ${age(behindMs)} behind${ifKnown` (${size(bytes)})`}. Services and requests are not affected. If that grows, the sink is too slow or a service writes too much, and the oldest lines will be lost`,
  'sink-lost': ({ sink, hosts, bytes }) =>
    bytes === 0
      ? say`log.ship.${sink} on ${hosts} may lack lines, because a log was emptied or shortened, for example by a power failure. The sink gets a record that names the log`
      : say`log.ship.${sink} on ${hosts} has lost lines${ifKnown` (${size(bytes)})`}: they were deleted before the sink had them. It gets a record for each gap. To keep more lines, raise log.ship_max_bytes`,
  'sink-rejects': ({ sink, hosts, records, problem }) =>
    say`log.ship.${sink} on ${hosts} has rejected ${count(records, 'record')} for good: ${problem}. The other lines go on, and muster logs shows what the host still has`,
  'scale-command-failed': ({ pool, replicas, problem, caller }) =>
    say`balancer.pools.${pool}.scale.command has failed to set ${count(replicas, 'replica')} (${problem}); the servers that run stay in traffic, and ${caller} makes the next call`,
  'scale-engine-fails': ({ pool, problem }) =>
    say`this balancer cannot scale pool ${pool}: ${problem}. The servers that run stay in traffic`,
  'scale-engine-taken': ({ pool, workload, by }) =>
    say`Muster does not scale pool ${pool}, because ${by} sets the replicas of ${workload}. Remove that, or balancer.pools.${pool}.scale`,
  'scale-engine-waits': ({ pool, workload, replicas, wanted, by }) =>
    say`pool ${pool} should have ${count(wanted, 'replica')}, but ${workload} keeps ${replicas} until ${by} is over`,
  'scale-engine-undone': ({ pool, workload, replicas }) =>
    say`Muster leaves ${workload} at ${count(replicas, 'replica')} for ten minutes, because somebody else has changed the number again after each of three calls. Take the number out of that tool's files, or remove balancer.pools.${pool}.scale`,
  'scale-engine-missing': ({ pool, workload, replicas, servers, forMs }) =>
    say`pool ${pool} has ${servers} of ${count(replicas, 'server')}, and has had too few for ${age(forMs)}; ask the engine why the replicas of ${workload} do not get ready`,
  'scale-servers-missing': ({ pool, replicas, servers, forMs, caller }) =>
    say`pool ${pool} has ${servers} of ${count(replicas, 'server')}, and has had too few for ${age(forMs)}, although ${caller} calls its scale.command; see whether the new servers start, and whether they join the pool`,
  'labels-unused': ({ host }) =>
    say`${host} has containers with labels, and this balancer sends them no requests. To allow that, list their host names in balancer.labels.hosts, or their pools in balancer.labels.pools`,
  'containers-untold': ({ host, problem }) =>
    say`this balancer cannot ask ${host} for its containers with labels, and uses those that it knows: ${problem}`,
  'template-server-down': ({ pool, server, address }) =>
    say`${server} (${address}) fails HAProxy's health check, and gets no requests of pool ${pool}. Only the template lists it. If it is gone for good, remove its line, or add "disabled"`,
  'weights-need-load': ({ pool }) =>
    say`containers in pool ${pool} have different weights, but these count only while requests overlap. Write balancer.pools.${pool}.balance: roundrobin`,
  'containers-unseen': ({ problem }) =>
    say`this agent cannot see which containers run now, and uses those that it knows: ${problem}`,

  'scale-conflict': ({ pool, first, services }) =>
    first === undefined
      ? say`pool ${pool} has scale in balancer.pools.${pool} and in the service ${services}. The traffic is counted once, but each starts replicas for it. Remove one of them`
      : say`pool ${pool} has more than one service that scales with the traffic. ${services} gets the same number as ${first}. Give each service its own pool, or a fixed number`,
  'cannot-hold': ({ pool }) =>
    say`pool ${pool} has min: 0, but its requests cannot wait, so they fail until a replica has started. Write min: 1, or for HTTP set balancer.pools.${pool}.hold.time`,
  'clock-differs': ({ ahead, behind, differenceMs }) =>
    say`the clock of ${ahead} is ${age(differenceMs)} ahead of that of ${behind}. Muster judges certificates by the earlier one. Set the wrong clock`,
  'certificate-stale': ({ balancer, host, until }) =>
    say`the last certificate that ${balancer} had for ${host} has expired at ${utc(until)}. Its agent does not answer, so its HAProxy may still show that certificate`,

  // These are sentences of their own, after the number.
  'scale-by-hand': ({ name }) => say`Set by hand, until: muster scale ${name} --auto`,
  'scale-fixed': 'The number is fixed',
  'scale-woken': 'A request waits for the first replica',
  'scale-asleep': 'No request has come lately; the next one starts a replica',
  'scale-unwatched': 'No balancer counts its requests, so the number stays',
  'scale-wanted': ({ balancers }) => say`The number follows the traffic on ${balancers}`,
  'scale-traffic': needText,
  'scale-min': traffic => say`${needText(traffic)}, so the minimum holds`,
  'scale-max': traffic => say`${needText(traffic)}, which is above the maximum`,
  'scale-earlier-peak': ({ agoMs, fallsInMs, ...traffic }) =>
    say`${needText(traffic)}. More were needed ${age(agoMs)} ago; the number falls ${typeof fallsInMs === 'number' && fallsInMs < 1_000 ? 'now' : say`in ${age(fallsInMs)}`}`,
  'scale-failing': 'Most requests fail, so the number does not fall',
  'scale-deploy': 'A deploy runs, so the number does not fall',
  'scale-no-help': 'More replicas have not answered more requests, so the number rises no further',

  'certificate-valid': ({ name, until, balancers, renewal }) =>
    say`the certificate ${name} is valid until ${utc(until)}, on ${balancers}${ifKnown`; Muster renews it at ${utc(renewal)}`}`,
  'certificate-missing': ({ name, orderedBy }) =>
    say`${name} has no certificate yet${ifKnown`; ${orderedBy} orders it now`}`,
  'certificate-not-renewed': ({ name, until, orderedBy }) =>
    say`the certificate ${name} is not renewed yet, but is valid until ${utc(until)}${ifKnown`; ${orderedBy} renews it now`}`,
  'certificate-expires': ({ name, until, orderedBy }) =>
    say`the certificate ${name} expires at ${utc(until)}${ifKnown`; ${orderedBy} renews it now`}`,
  'certificate-expired': ({ name, until, orderedBy }) =>
    say`the certificate ${name} has expired at ${utc(until)}${ifKnown`; ${orderedBy} renews it now`}`,
  'certificate-unused': ({ name }) =>
    say`HAProxy does not use the certificate ${name}: no bind line of the template has acme.crt (docs/https.md)`,
  'certificate-own': 'renew the file, then run muster apply',
  'certificates-without-key':
    'certificates stay on this balancer, and orders can fail, because balancers share them only with a ring key and a balancer key. Write the same cluster.balancer_key into muster.yaml of each balancer, and restart its agent. To make one: muster keygen',
  'certificates-not-kept': ({ stateDir, place }) =>
    say`the certificates are in ${stateDir}, ${NOT_KEPT[say`${place}`]}. Lost certificates are ordered again, and Let's Encrypt signs only five a week for one name`,
  'certificates-unshared': ({ silent }) =>
    say`this balancer cannot copy certificates from ${silent}, and orders its own. Open port 7947 (api.peer_port) between the balancers, and give all of them the same cluster.balancer_key`,
  'stick-tables-unshared': ({ silent }) =>
    say`this balancer does not share its stick tables with ${silent}, so sticky clients can get another server there. Open port 7947 (api.peer_port) between the balancers, and give all of them the same cluster.encrypt, cluster.balancer_key and sticky pools`,
  'acme-no-address': ({ name, detail, retryInMs }) =>
    say`${name} has no address in DNS (${detail}). Add a record for each balancer${nextOrder(retryInMs)}`,
  'acme-no-answer': ({ name, ip, detail, retryInMs }) =>
    say`${name} points to ${ip}, where no balancer of this ring answers on port 80 (${detail}). Check DNS and the firewall${nextOrder(retryInMs)}`,
  'acme-wrong-answer': ({ name, ip, detail, retryInMs }) =>
    say`${name} points to ${ip}, not to a balancer of this ring: the challenge gets ${detail} there. Correct DNS. If that is a balancer, it needs the name in tls.hosts, and acme.lines in a template of your own${nextOrder(retryInMs)}`,
  'acme-unreachable': ({ by, detail, retryInMs }) =>
    say`${by} gets no answer from the certificate authority: ${detail}${nextOrder(retryInMs)}`,
  'acme-refused': ({ detail, retryInMs }) =>
    say`the certificate authority has refused the order: ${detail}${nextOrder(retryInMs)}`,
  'acme-challenge': ({ detail, retryInMs }) =>
    say`the certificate authority could not check the name: ${detail}${nextOrder(retryInMs)}`,
  'acme-blocked': ({ name, ip, detail, retryInMs }) =>
    say`the certificate authority cannot connect to ${ip ?? name}, port 80, although this balancer can. Look at the firewall: port 80 must be open to all addresses. The authority says: ${detail}${nextOrder(retryInMs)}`,
  'acme-bad-answer': ({ detail, retryInMs }) =>
    say`the answer of the certificate authority cannot be used: ${detail}. Check acme.directory${nextOrder(retryInMs)}`,
  'acme-ca-file': ({ by, detail, retryInMs }) =>
    say`${by} cannot read acme.ca: ${detail}${nextOrder(retryInMs)}`,
  'acme-hook': ({ by, detail, retryInMs }) =>
    say`acme.dns_hook has failed on ${by}: ${detail}${nextOrder(retryInMs)}`,
  'acme-clock': ({ by, detail }) =>
    say`the clock of ${by} is wrong, so nothing was ordered. The time of the certificate authority was ${utc(detail)}. Set the clock`,
  'acme-disk': ({ by, detail }) => say`${by} cannot write its certificates: ${detail}`,
  'acme-not-loaded': ({ by, detail }) =>
    say`HAProxy on ${by} has not loaded the newest certificates: ${detail}`,

  template: ({ message }) => say`the template is invalid; the previous one stays in force: ${message}`,
  'config-refused': ({ message }) =>
    say`HAProxy refuses the newest configuration; the previous one stays in force: ${message}`,
  'config-invalid': ({ message }) =>
    say`the configuration was not applied; the previous one stays in force: ${message}`,
  disk: ({ message }) => say`HAProxy keeps running, but this node cannot write files: ${message}`,
  'balancer-problem': ({ message }) => say`HAProxy cannot be updated: ${message}`,
}

/** Explains a fault that outlier detection sees. */
export const DETECTIONS: Sentences<Detection, 'detector'> = {
  flapping: ({ server, forMs }) => say`${server} failed too often; traffic resumes in ${age(forMs)}`,
  outlier: ({ server, pool, cause, isEjected, isConfirmed }) => {
    const traffic = isEjected
      ? say`it gets no new requests in pool ${pool}`
      : say`it stays in pool ${pool}, because no other server does better, or too many are out`
    return say`${server} ${outlierFault(cause)}: ${traffic}${isEjected && isConfirmed ? '. That has lasted, so it needs a new process' : ''}`
  },
  'silent pool': ({ pool }) =>
    say`the servers of pool ${pool} answer nothing: they hang, or are overloaded, or wait for something that they share, such as a database`,
  'slow server': ({ server, pool, share: part }) =>
    say`${server} answers much slower than the others of pool ${pool}: it gets only ${share(part)} of its normal traffic`,
  'mass disappearance': ({ failed, of, pool }) =>
    say`${failed} of ${of} servers of pool ${pool} belong to failed members; they stay in traffic while HAProxy's checks pass`,
}

/** Explains what happens if the template lacks a setting. */
export const SETTINGS: Sentences<MissingSetting, 'setting'> = {
  'option redispatch 1': ({ setting }) =>
    say`${setting} is missing: requests to a dead server are retried on the same server, so about a third of them fail or wait for seconds until checks notice`,
  'retry-on conn-failure empty-response': ({ setting }) =>
    say`${setting} is missing: if a server crashes, its running requests fail. Add http-request disable-l7-retry unless METH_GET with it, so that no POST runs twice`,
  check: ({ setting, servers }) =>
    say`${setting} is missing for ${servers}: a dead server gets requests until its member has failed and this agent cannot connect to the server`,
  'option idle-close-on-response': ({ setting }) =>
    say`${setting} is missing: each reload closes idle keep-alive connections, and requests that clients send on them at that moment fail`,
  'chroot {{settings.chroot}}': socketOutOfReach,
  'user haproxy': socketOutOfReach,
}

/** Explains what Muster did about a change that somebody else made in HAProxy. */
export const DRIFTS: Sentences<DriftReport, 'outcome'> = {
  restored: 'restored',
  kept: 'kept by balancer.drift: adopt, until somebody runs muster apply',
  left: 'left alone for a while, because somebody changes it again and again; muster apply restores it',
}

function nextOrder(retryInMs: number | undefined): string {
  return ifKnown`. The next order is in ${age(retryInMs)}`
}

function socketOutOfReach({ setting }: MissingSetting): string {
  return say`${setting} is missing in the template's section global: requests do not wait while no server is up, because HAProxy cannot open the agent's socket`
}

function replaceCauseText(cause: ReplaceCause | undefined): string | undefined {
  if (cause?.code === 'memory-limit')
    return say`it used ${size(cause.bytes)} of memory, and \`mem_limit\` is ${size(cause.limitBytes)}`
  if (cause?.code === 'hung') return 'it hung'
  return cause?.code === 'failing' ? 'it answered with errors' : undefined
}

/** Returns undefined for a cause that this version does not know. */
function placementCause(cause: Cause | undefined): string | undefined {
  switch (cause?.code) {
    case 'too-few':
      return say`the ring has fewer than ${cause.number}`
    case 'too-many':
      return say`the ring has more than ${cause.number}`
    case 'host-lost':
      return say`${cause.host} is lost`
    case 'host-emptied':
      return say`${cause.host} is being emptied`
    case 'host-outdated':
      return say`${cause.host} has missed a deploy`
    case 'rebalance':
      return 'the hosts even out their shares'
    case 'starts-fail':
      return 'a replica fails again and again'
    case 'not-needed':
      return 'the ring has enough without it'
    default:
      return undefined
  }
}

/** Returns for example `140 requests/s need 4.6`. Rounds the need up, so that 4.02 explains five replicas. */
function needText({ requestsPerSecond: rate, need }: TrafficNeed): string {
  if (rate === 0) return 'No requests come'
  if (!Number.isFinite(rate) || !Number.isFinite(need)) return 'The traffic is not known'
  const rounded = rate < 10 ? Math.max(0.1, Math.round(rate * 10) / 10) : Math.round(rate)
  return say`${count(rounded, 'request')}/s ${rounded === 1 ? 'needs' : 'need'} ${Math.ceil(need * 10) / 10}`
}
