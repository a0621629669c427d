/**
 * A sentence for each code. No program reads the sentences, so they can change at any time.
 * `to-sentence.ts` fills in the fields:
 *
 * - `{field}` is the value of a field. `{field|ago}`, `{field|utc}` and `{field|quoted}` format
 *   it, `{field|share}` becomes `half`, and `{field|server}` becomes `1 server` or `2 servers`.
 * - `[text]` is left out if a field in it has no value. Fields outside brackets are required.
 * - A code can have several sentences. The first one that has all its required fields is used.
 */
import type { DriftReport, MissingSetting } from '../haproxy/index.ts'
import type { GuardReport } from '../pool/index.ts'
import type { CodedMessage } from './codes.ts'

export type Sentence = string | readonly string[]

const RESTARTED =
  '{trafficText}: {servicePhrase} ended and was started again {service.stateAgeMs} ago[: {service.failure}], {service.restarts|restart} so far[ ({pause})]'
const DRAINED = '{name} was drained by {drain.by} {drain.since|ago}[ ({drain.reason|quoted})]'
const OTHER_KEY =
  'uses a ring key that this node does not have. All hosts need the same key. To compare: muster keys --list. On the wrong host, write the right one at `encrypt` in muster.yaml (in a container: MUSTER_CLUSTER_ENCRYPT), then restart its agent'
const POOL = 'pool {name} has {pool.ready} of {pool.servers|server} in traffic[ on {otherBalancer}]'
const UNTIL = '{until|utc}[; {orderedBy} renews it now]'
const NEXT_ORDER = '[. The next order is in {retryInMs}]'
const MAKE_KEY =
  'make one with muster keygen, and write it as cluster.encrypt into muster.yaml of every host'
const NO_SITE = 'container {container} on {member} gets no requests for {site}'
const FAILED_CHECKS = '[, {failedChecks} checks failed]'

/** Why a server's checks fail. These texts are parts of other sentences. */
export const CHECKS = {
  'check-status': `{checkRequest} answered {checkAnswer}${FAILED_CHECKS}[; last body {server.probe.body|quoted}]`,
  'refused-connection': `nothing listens on {server.address}: connection refused${FAILED_CHECKS}`,
  timeout: `{checkRequest} was not answered within the check's timeout${FAILED_CHECKS}: the process is frozen or overloaded, or its host is`,
  unreachable: `no connection to {server.address}: {server.check.words}${FAILED_CHECKS}; its host is off, disconnected, or drops packets`,
  'check-tls': `TLS fails: {server.check.words}${FAILED_CHECKS}`,
  'check-answer': [
    `{server.address} does not give the answer that the check expects ({expectedAnswer})${FAILED_CHECKS}`,
    `HAProxy reports: {server.check.words}${FAILED_CHECKS}`,
    '{checkRequest}: {server.probe.problem}',
  ],
  'check-socket': `HAProxy cannot make a connection: {server.check.words}${FAILED_CHECKS}`,
} as const satisfies Readonly<Record<string, Sentence>>
export type CheckCode = keyof typeof CHECKS

/**
 * Findings about a server, a service, a member, a pool or this node. docs/why.md explains the
 * codes. Scripts compare them, so they never change. `findings/sentence.ts` supplies the fields.
 */
export const FINDINGS = {
  // good states, and states that an operator wanted
  serving:
    '{trafficText}: {server.reason}[, HAProxy says {server.status}][ ({server.check.status})][, {server.traffic.perSecond|request} per second][, last request {server.traffic.quietMs} ago]',
  well: 'nothing is wrong on {facts.node}: [{poolSummaries}, ][HAProxy {facts.balancer.version} is {facts.balancer.haproxy}, ][ready: {readyServices}, ]{facts.cluster.alive|member} alive',
  'pool-well': POOL,
  running: [
    '{name} has been ready for {service.stateAgeMs}[ (pid {service.pid})] and is announced for pool {service.pool}[; no balancer ({facts.cluster.balancers}) has confirmed that it has this server]',
    '{name} has been running for {service.stateAgeMs}[ (pid {service.pid})]; it serves no pool',
  ],
  announced:
    '{name} is alive and announces port {member.endpoints.0.port} for pool {member.endpoints.0.pool}',
  'no-pool': '{name} is alive and serves no pool: it has no tag for a pool',
  balancer: '{name} is alive and is a balancer; for details, run muster doctor on that node',
  restarted: RESTARTED,
  'below-minimum':
    '{trafficText}: a drain by {refusedDrain.actor} was refused {refusedDrain.at|ago}: {refusalReason}',
  drift: [
    '{trafficText}: somebody changed it in HAProxy by hand {server.drift.agoMs} ago, {server.drift.outcome}',
    'somebody changed {recentDrift.what} by hand {recentDrift.agoMs} ago: {driftOutcome}',
  ],
  drained: `${DRAINED}: {drain.sessions|open session}[, no answer from {drain.silent}]; to undo: muster drain --undo {drain.server}`,
  'drain-held-back': `${DRAINED}, but still gets traffic, because pool {drain.heldBack} has no other live server`,
  stopping:
    '{trafficText}: {servicePhrase} is being drained and stopped[ ({service.reason})][, {server.traffic.sessions|session} left]',
  leaving: [
    '{trafficText}: {server.reason}[; {server.traffic.sessions|session} left]',
    '{name} is leaving the cluster',
  ],
  left: '{name}[ {trafficState}: its member] left the cluster on purpose[ {member.statusAgeMs} ago]',
  'rolled-back': '{warningSentence}',

  // the process
  quarantined:
    '{trafficText}: {servicePhrase} was given up after {service.restarts|restart}[: {service.reason}][; its last output: {service.lastLine|quoted}]',
  crashed: [
    '{trafficText}: {servicePhrase} ended: {service.failure}; it was started again {service.stateAgeMs} ago and is not ready yet ({service.restarts|restart} so far)',
    '{trafficText}: {servicePhrase} ended {service.stateAgeMs} ago[: {service.reason}]; it is started again[ ({earlierRestarts|restart} so far)][; its last output: {service.lastLine|quoted}]',
  ],
  'crash-loop': RESTARTED,
  'not-ready':
    '{trafficText}: {servicePhrase} has run for {service.stateAgeMs} and is not ready[: {notReadyReason}][; it listens on port {loopbackPort} only for this host, so let it listen on 0.0.0.0][, body {notReadyBody|quoted}][; its last output: {service.lastLine|quoted}]',
  'wrong-port':
    '{trafficText}: {servicePhrase} is configured for port {service.port}, and its process (pid {service.pid}) listens on port {service.listens}',
  frozen:
    '{trafficText}: the process of {servicePhrase} (pid {service.pid}) is stopped by a signal or a debugger; to continue it: kill -CONT {service.pid}',
  'stop-waits': '{warningSentence}',
  stopped:
    '{trafficText}: {servicePhrase} has been stopped for {service.stateAgeMs}[: {service.reason}]',

  // the member and its tags
  failed:
    "{name}[ {trafficState}: its member] failed[ {member.statusAgeMs} ago], its agent or host does not respond[, and HAProxy's checks fail: {failedCheck}][, and the server does not answer {silentTo}]",
  'failed-served':
    '{trafficText}: {server.reason}[; its agent has not responded for {member.statusAgeMs}]',
  silent:
    '{trafficText}, but the agent of {member.name} does not answer: it is frozen, disconnected, or shutting down',
  partition: [
    '{member.name} failed[ {member.statusAgeMs} ago], one of {facts.cluster.failedTogether} members that failed together ({facts.cluster.failed}): {facts.node} is likely cut off from them by the network; {trafficText}',
    '{facts.node} is likely cut off by the network: {facts.cluster.failedTogether|member} failed together ({facts.cluster.failed})',
  ],
  'mass-disappearance': '{guardSentence}',
  flapping: [
    '{trafficText}: its member had {memberFailures|failure} recently, and counts as failed until it is stable',
    '{name} is kept out of pool {keptOutOf}: {server.reason}[; now {failedCheck}]',
    "{trafficText}, but it flaps: HAProxy's checks failed and passed again {timesDown} times, last {server.statusAgeMs} ago",
    '{trafficText}, but it flaps: its member failed and came back {recentFailures} times in 10 m',
  ],
  'name-clash': '{warningSentence}',
  'key-mismatch': '{warningSentence}',
  refused: '{name} is in no pool: balancers refuse its announcement: {member.refused.0}',
  'address-taken':
    '{trafficText}: {member.rival.name} already has {member.rival.endpoint}; one of the two announces a wrong address or port',
  unclaimed: '{trafficText}, and no member announces it: {server.reason}',
  'guest-refused': '{warningSentence}',
  'unknown-pool': [
    'a container on {member.name} gets no requests for pool {unknownSite}, because {facts.pools.0.balancer} has not taken its labels. muster doctor there says why; balancer.labels.hosts lists the names that labels may take',
    '{trafficText}, but it also serves pool {unknownPool}, which {server.balancer} does not have; its pools are {poolNames}',
    '{name} gets no requests for pool {unknownPool}, because {facts.pools.0.balancer} does not have it; its pools are {poolNames}',
  ],
  withdrawn: [
    '{name} is not in pool {unreadyPool}: its service is not ready, so it gets no traffic',
    '{name} is not in pool {lastRemoval.pool}: its member withdrew it {lastRemoval.at|ago}',
  ],
  'no-balancer': [
    '{name} gets no traffic: {aloneNode} has found no member to join',
    '{name} gets no traffic: no balancer is alive in the cluster',
  ],
  alone: '{facts.node} is alone: no address in its join list has answered',
  gone: '{name} is not in the cluster any more; its last record is from {lastRecord.at|ago}; to see it: muster history {name}',

  // checks and traffic
  'check-status': '{trafficText}: {failedCheck}',
  'refused-connection': '{trafficText}: {failedCheck}',
  timeout: '{trafficText}: {failedCheck}',
  unreachable: '{trafficText}: {failedCheck}',
  'check-tls': '{trafficText}: {failedCheck}',
  'check-answer': '{trafficText}: {failedCheck}',
  'check-socket': '{trafficText}: {failedCheck}',
  entering: [
    '{trafficText}: it is announced, but its first probe fails: {failedCheck}',
    '{trafficText}: {server.reason}',
  ],
  recovering:
    "{trafficText}: it answers again, and gets traffic after HAProxy's next good checks[ (HAProxy says {server.status})]",
  'weight-zero':
    '{name} gets no new clients in pool {server.pool}: its tag gives it weight {server.weight}[, HAProxy has {server.haproxyWeight}]',
  slow: '{trafficText}, but less than its share: {guardSentence}',
  errors:
    "{trafficText} and its checks pass, but {server.traffic.errors5xx} of {server.traffic.requests} requests since its start or HAProxy's last reload were answered with 5xx, and {server.traffic.connectErrors|connection} failed",
  'changed-by-hand':
    '{name} gets no traffic in pool {server.pool}: somebody set it to {server.status} in HAProxy by hand[, {server.drift.agoMs} ago, {server.drift.outcome}]',
  'not-placed': [
    '{name} is not in HAProxy yet for pool {server.pool}: {facts.balancer.problem.message}',
    '{name} is not in HAProxy yet for pool {server.pool}: {server.reason}',
  ],

  // the balancer
  'haproxy-down':
    '[{server.name} may get no traffic: ]HAProxy on {facts.node} is {facts.balancer.haproxy}[: {facts.balancer.problem.message}]',
  template: '{warningSentence}',
  'config-refused': '{warningSentence}',
  'config-invalid': '{warningSentence}',
  disk: '{warningSentence}',
  'disk-full': '{warningSentence}',
  'balancer-problem': '{warningSentence}',
  journal: 'the journal of {facts.node} cannot be written: {facts.journalProblem}',
  'pool-empty':
    'pool {name} has no server in traffic[ on {otherBalancer}][, requests wait up to {pool.holdMs}][: {poolProblem}]',
  'pool-below-minimum': `${POOL} and should have {pool.minServers} (min_servers)[: {poolProblem}]`,
  'pool-degraded': `${POOL}: {poolProblem}`,
  warning: '{warningSentence}',
  'requests-fail': '{warningSentence}[. {failureCause}]',
  'request-crashes': '{warningSentence}',
  'request-timed-out': '{warningSentence}',
  'upload-timed-out': '{warningSentence}',
  'answer-timed-out': '{warningSentence}',
  'answer-refused': '{warningSentence}',
  'connections-full': '{warningSentence}',
  'unlisted-proxy': '{warningSentence}',
  'requests-queue': '{warningSentence}',
  'no-requests': '{warningSentence}',
  'other-balancer': '{warningSentence}',
  'container-labels': '{warningSentence}',
  certificate: '{warningSentence}',
  'failed-members':
    '{facts.cluster.failed.length|member} of the cluster failed: {facts.cluster.failed}. To see more: muster why {facts.cluster.failed.0}. If it does not come back: muster force-leave {facts.cluster.failed.0}',
  'missing-setting': '{missingSettings}',
  'rpc-open': '{warningSentence}',
  'no-ring-key': '{warningSentence}',
  'stranger-packets': '{warningSentence}',
} as const satisfies Readonly<Record<string, Sentence>>
export type Code = keyof typeof FINDINGS

/** Why a server or service has its state, why a drain was refused, and warnings. */
export const REASONS: Readonly<Record<CodedMessage['code'], Sentence>> = {
  new: 'new',
  announced: 'announced ready',
  alive: "alive; in traffic while HAProxy's checks pass",
  unchecked: 'alive, waits for its first good check',
  unproven: 'waits for its first good probe[: {problem}]',
  'held-out': 'it failed too often; traffic resumes in {forMs}',
  draining: 'its own agent drains it',
  drained:
    'drained by {by}[ since {since|utc}][: {note}][; to undo: muster drain --undo {undo}][; still in traffic, because pool {heldBack} has no other live server]',
  failed: 'its member failed, but HAProxy checks the server itself',
  'failed-answers': 'its member failed, but it answers this balancer; HAProxy does not check it',
  'failed-silent': 'its member failed, and it does not answer this balancer; HAProxy does not check it',
  'failed-unproven': 'its member failed before the first good probe',
  'failed-draining': 'its member failed while the server was drained',
  'failed-down':
    'its member failed and its checks failed; it stays out until its agent is back, because another program may have its address. If you know better: muster drain --undo MEMBER',
  'container-gone': 'its container has ended, and something else has its address',
  left: 'its member left[; {requests|open request}][; the drain ended after {lateMs}]',
  reaped: 'its member was reaped',
  withdrawn: 'its member withdrew it',
  moving: 'its member has moved, and the server at the new address is not ready yet',
  replaced: '{by} has its address now',
  unclaimed: 'no member announces it; if none does within {forMs}, it will be drained',
  'unclaimed-unjoined': 'found in HAProxy; this node has not joined the cluster yet',
  'unclaimed-unknown':
    "no member announces it, and less than half of HAProxy's servers are announced so far; it stays while checks pass",
  'unclaimed-last': 'no member announces it, but it is the last server of its pool',
  'unclaimed-leaves':
    'no member announced it[; {requests|open request}][; the drain ended after {lateMs}]',
  vanished: 'not in HAProxy any more',
  'no-pool': 'its pool is not in the configuration any more',
  'checks-pass': "HAProxy's checks pass again",
  'checks-fail': "HAProxy's checks fail",
  maintenance: 'it is switched off in HAProxy (MAINT)',
  'not-placed': 'HAProxy does not have it yet',

  'asked-to-stop': 'asked to stop',
  exited: [
    'exit status {status}, and process {background} was left in the background and killed: the command must run in the foreground',
    'exit status {status}[: {line|quoted}]',
    'ended, exit status unknown[: {line|quoted}]',
  ],
  killed: 'killed by {signal}[: {line|quoted}]',
  'out-of-memory':
    'killed by the kernel: it needed more memory than `mem_limit` allows[: {line|quoted}]',
  'not-started': '{words}',
  'probe-failed': 'the readiness check fails: {problem}',
  'ready-timeout':
    'stopped, because it was not ready within {timeoutMs}[: {problem}][; its output: {line|quoted}]',
  'ready-more-time':
    'if it is only slow, raise `ready.timeout`, or move a migration from its command to `release`',
  'ready-other-host':
    'the request had `Host: {host}`. Set `ready.host` to a name that the application accepts, as in ALLOWED_HOSTS',
  'ready-other-path':
    'set `ready.http` to a path that answers 200 without a password. If this answer ends after the start, set `ready.timeout`',
  'ready-other-request':
    'the request had `Host: {host}`. Set `ready.host` to a name that the application accepts, or `ready.http` to a path that is open to all',
  'ready-other-port':
    'let it listen on the port in its variable PORT, for example with --port $PORT in its command, or change `port`',
  'ready-other-address': 'let it listen on 0.0.0.0, so that the balancers reach it',
  'ready-no-http': 'to check only that its port opens, write `tcp: true` in place of `ready.http`',
  'ready-redirect':
    'its check sees only a redirect to {location}, so a broken version can pass. Set `ready.http` to a page that answers 200',
  'ready-http2':
    'it speaks only HTTP/2, as gRPC does, so its check sees no page[, and it works only behind balancers with `balancer.pools.{pool}.protocol: h2`, which muster init --balancer --protocol h2 writes]',
  'port-taken': 'waits for port {port}, which {holder} still has',
  'service-adopted': 'kept running while there was no agent',
  'service-restarted': 'was started again {agoMs} ago, after: {failure}',
  'service-changed': 'will be drained and restarted',
  'service-gone': 'not in the configuration any more; it will be drained and stopped',

  'release-done': 'exit status 0',
  'release-stopped': 'it was stopped before its end',
  'release-timeout': 'it was stopped after {timeoutMs}. If it needs more time, raise `release_timeout`',

  'rollout-waits': 'waiting until the old instance may stop',
  'rollout-no-image': 'the old instance keeps running: {problem}',
  'rollout-draining':
    'waiting at most {atMostMs} (see stop.drain) for {open|open request} of the old instance',
  'rollout-long-requests':
    'waiting at most {atMostMs} (see stop.drain) for {open|long request}, such as a WebSocket or a download. The old instance takes new requests meanwhile, because its pool has no other server. With `port: auto`, the new one would start now',
  'rollout-stopping': 'the old instance finishes its open requests, and stops',
  'rollout-starting': 'starting[: {problem}]',
  'rollout-entering': 'ready; waiting until it is in traffic on {balancers}',
  'rollout-done':
    'ready[, and gets requests of pool {pool}][; the old instance was stopped with {unfinished|open request} (stop.drain)][; {failed|request} of the pool failed meanwhile, see: muster logs access. If the only server starts slowly, set port: auto]',
  'rollout-drained':
    'ready, but gets no requests, because it is drained; to undo: muster drain --undo {member}',
  'rollout-no-pool':
    'ready, but gets no requests: no balancer has a pool {pool}. Correct `pool` in muster.yaml here, or add the pool on the balancers',

  'below-minimum':
    'pool {pool} has {has|server} in traffic on {balancer} and must keep {min}; {left} would remain',

  'name-clash':
    '{name} has lost its name: another host[ ({rival})] is also called {name}, so this one does not gossip any more; change node.name here and restart the agent',
  'name-claimed':
    'two hosts are called {name}: {address} and {rival}; {rival} gets no traffic until its node.name is changed',
  'key-mismatch': [`{member} ({ip}) ${OTHER_KEY}`, `{ip} ${OTHER_KEY}`],
  'serf-silent':
    'the Serf agent at {address} does not answer; Muster uses the last known members. To test the agent: serf info -rpc-addr={address}',
  'address-gone':
    'other hosts cannot reach this one: {place} has the address {ip}, but this host now has {present}. Write that address, or set cluster.interface instead, which follows each change. The agent then starts anew by itself',
  'next-ring-key':
    'the next start of this agent would use another ring key than the ring has now. If all hosts get that key, restart their agents: muster handover. Otherwise write the key of muster keys --list at cluster.encrypt, or into the file of cluster.keyring',
  'next-balancer-key':
    'cluster.balancer_key has changed, but this agent still uses the old key. To restart the agent: muster handover',
  'rpc-open':
    "whoever reaches {address}, so each user of this host, can read the ring key and change the ring by Serf's RPC. Set cluster.rpc_auth. Or remove cluster.rpc: Muster's own commands do not need it",
  'stop-waits': '{service} is being stopped and waits for an answer from {silent}',
  'turn-waits':
    '{service} keeps running until {member} takes traffic, because its pool has no other server',
  'service-rejected':
    '{service} gets no requests until its next restart, because its version answered with errors',
  'change-waits':
    'the change of {outdated} waits until {unready.0.name} is ready[ ({unready.0.reason})]; repair it and run muster restart {unready.0.name}, or apply another configuration',
  'rolled-back':
    'an operator went back to generation {generation} of the configuration; to use the configuration files again: muster apply',
  'container-labels': 'container {container}: {problems}',
  'host-not-listed': `${NO_SITE}, because labels may not take this name. To allow it, add {host|quoted} to balancer.labels.hosts in muster.yaml of the balancer`,
  'host-closed': `${NO_SITE}, because the balancer's muster.yaml uses this name itself. To give it to labels, add {host|quoted} to balancer.labels.hosts there`,
  'site-taken': `${NO_SITE}, because container {first} on {firstMember} has claimed the name first. Remove one of the two. Replicas need the same rules, and another path of the name needs the same host`,
  'site-refused': `${NO_SITE}: {problem}. All other sites work`,
  'pool-closed':
    'the container at {address} on {member} gets no requests, because pool {pool} is closed to labels. To open it, add {pool|quoted} to balancer.labels.pools in muster.yaml of the balancer',
  'server-is-frontend':
    "{server} gets no requests for pool {pool}, because {address} is the balancer's own address. Give the application another port",
  'member-unconfirmed':
    '{member} gets no requests yet, because it has not answered a ping of this balancer. Open {address} for TCP from the balancers. If no agent runs there, somebody has replayed its packets',
  'no-ring-key': `gossip on {address} has no ring key, so everybody who reaches this port can join, and get requests of the site; ${MAKE_KEY} (in a container: MUSTER_CLUSTER_ENCRYPT)`,
  'stranger-packets': `{ip} sends packets that this node cannot read, and they have no effect. If it is a host of yours, it ${OTHER_KEY}`,
  'sites-without-key': `host names in labels of containers count only for the balancer of this host, because agents ask each other only with a ring key; ${MAKE_KEY}`,
  'disk-full':
    'the disk of {path} is full. Services keep running, but their logs lose older lines, and their own files cannot grow. Free some space: df {path}',
  'containers-unseen':
    'this agent cannot see which containers run now, and uses those that it knows: {problem}',

  'requests-fail':
    '{failed|request} for pool {pool} failed in the last 10 s; to see which: muster logs access',
  'request-crashes':
    '{requests} may crash the servers of pool {pool}: two servers closed the connection without an answer. Muster does not repeat such a request for ten minutes',
  'request-timed-out':
    '{requests} got no answer in {tookMs}, so the client got a 504. If the application needs longer, raise balancer.pools.{pool}.timeouts.server',
  'answer-timed-out':
    '{requests} was cut after {tookMs}, because the server paused in its answer. For longer pauses, raise balancer.pools.{pool}.timeouts.server',
  'answer-refused':
    '{requests} got a 502, because HAProxy refused the answer. If its headers have more than 15 kB, add tune.bufsize 32768 to balancer.extra.global. If the server speaks gRPC or TLS, set protocol or server_tls in balancer.pools.{pool}',
  'upload-timed-out':
    '{requests} got a 504 after {tookMs}: the client stopped sending its upload, or the server did not answer. If the application needs longer, raise balancer.pools.{pool}.timeouts.server',
  'request-abandoned':
    'Clients gave up on {requests} after {tookMs} without an answer. The application hangs, or is too slow',
  'connections-full':
    'HAProxy has {used} of its {max} connections[, and {largest.address} has {largest.connections} of them]. An address gets no more connections than are free, unless it is in balancer.trusted_proxies. If these are your users, raise balancer.max_connections',
  'unlisted-proxy':
    'most requests come with X-Forwarded-For, from {addresses}. Muster ignores that header, so applications see the sender as the visitor. If the sender is your own proxy or CDN, add its addresses to balancer.trusted_proxies',
  'requests-queue':
    'all servers of pool {pool} have reached their max_connections, and its queue has {queued|request}; add servers, or raise max_connections',
  'no-requests':
    'no requests arrive; before, {rate} arrived each second. Unless a load test has ended, check DNS, the firewall and the network in front of the balancers',
  'other-balancer': '{balancer} reports: {trouble}',

  'certificate-valid':
    'the certificate {name} is valid until {until|utc}, on {balancers}[; Muster renews it at {renewal|utc}]',
  'certificate-missing': '{name} has no certificate yet[; {orderedBy} orders it now]',
  'certificate-not-renewed': `the certificate {name} is not renewed yet, but is valid until ${UNTIL}`,
  'certificate-expires': `the certificate {name} expires at ${UNTIL}`,
  'certificate-expired': `the certificate {name} has expired at ${UNTIL}`,
  'certificate-unused':
    'HAProxy does not use the certificate {name}: no bind line of the template has acme.crt (docs/https.md)',
  'certificate-own': 'renew the file, then run muster apply',
  'certificates-without-key':
    'certificates stay on this balancer, and orders can fail, because balancers share them only with a ring key and a balancer key. Write the same cluster.balancer_key into muster.yaml of each balancer, and restart its agent. To make one: muster keygen',
  'certificates-unshared':
    'this balancer cannot copy certificates from {silent}, and orders its own. Open port 7947 (api.peer_port) between the balancers, and give all of them the same cluster.balancer_key',
  'acme-no-address': `{name} has no address in DNS ({detail}). Add a record for each balancer${NEXT_ORDER}`,
  'acme-no-answer': `{name} points to {ip}, where no balancer of this ring answers on port 80 ({detail}). Check DNS and the firewall${NEXT_ORDER}`,
  'acme-wrong-answer': `{name} points to {ip}, not to a balancer of this ring: the challenge gets {detail} there. Correct DNS. If that is a balancer, it needs the name in tls.hosts, and acme.lines in a template of your own${NEXT_ORDER}`,
  'acme-unreachable': `{by} gets no answer from the certificate authority: {detail}${NEXT_ORDER}`,
  'acme-refused': `the certificate authority has refused the order: {detail}${NEXT_ORDER}`,
  'acme-challenge': `the certificate authority could not check the name: {detail}${NEXT_ORDER}`,
  'acme-bad-answer': `the answer of the certificate authority cannot be used: {detail}. Check acme.directory${NEXT_ORDER}`,
  'acme-ca-file': `{by} cannot read acme.ca: {detail}${NEXT_ORDER}`,
  'acme-hook': `acme.dns_hook has failed on {by}: {detail}${NEXT_ORDER}`,
  'acme-clock':
    'the clock of {by} is wrong, so nothing was ordered. The time of the certificate authority was {detail|utc}. Set the clock',
  'acme-disk': '{by} cannot write its certificates: {detail}',
  'acme-not-loaded': 'HAProxy on {by} has not loaded the newest certificates: {detail}',

  template: 'the template is invalid; the previous one stays in force: {message}',
  'config-refused':
    'HAProxy refuses the newest configuration; the previous one stays in force: {message}',
  'config-invalid': 'the configuration was not applied; the previous one stays in force: {message}',
  disk: 'HAProxy keeps running, but this node cannot write files: {message}',
  'balancer-problem': 'HAProxy cannot be updated: {message}',
}

export const GUARDS: Readonly<Record<GuardReport['guard'], Sentence>> = {
  flapping: '{server} failed too often; traffic resumes in {forMs}',
  'slow server':
    '{server} answers much slower than the others of pool {pool}: it gets only {share|share} of its normal traffic',
  'mass disappearance':
    "{failed} of {of} servers of pool {pool} belong to failed members; they stay in traffic while HAProxy's checks pass",
}

const DOOR_OUT_OF_REACH =
  "{setting} is missing in the template's section global: requests do not wait while no server is up, because HAProxy cannot open the agent's socket"

/** Explains what happens if the template lacks a setting. */
export const SETTINGS: Readonly<Record<MissingSetting['setting'], Sentence>> = {
  'option redispatch 1':
    '{setting} is missing: requests to a dead server are retried on the same server, so about a third of them fail or wait for seconds until checks notice',
  'retry-on conn-failure empty-response':
    '{setting} is missing: if a server crashes, its running requests fail. Add http-request disable-l7-retry unless METH_GET with it, so that no POST runs twice',
  check:
    '{setting} is missing for {servers}: a dead server gets requests until its member has failed and this agent cannot connect to the server',
  'option idle-close-on-response':
    '{setting} is missing: each reload closes idle keep-alive connections, and requests that clients send on them at that moment fail',
  'chroot {{settings.chroot}}': DOOR_OUT_OF_REACH,
  'user haproxy': DOOR_OUT_OF_REACH,
}

/** Explains what Muster did about a change that somebody else made in HAProxy. */
export const DRIFTS: Readonly<Record<DriftReport['outcome'], string>> = {
  restored: 'restored',
  kept: 'kept by balancer.drift: adopt, until somebody runs muster apply',
  left: 'left alone for a while, because somebody changes it again and again; muster apply restores it',
}
