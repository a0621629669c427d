/** The messages that explain a server's state and the findings of outlier detection. */
import {
  age,
  count,
  ifKnown,
  say,
  type Sentences,
  fractionText,
  shell,
  utc,
} from '../../base/tools/index.ts'
import type { Detection, Reason } from './index.ts'

const outlierFault = (cause: unknown) =>
  cause === 'hung' ? 'is not answering any requests' : 'is returning errors'

export const SERVER_REASONS: Sentences<Reason> = {
  'new': 'new',
  announced: 'announced ready',
  alive: 'alive; in rotation while its health checks pass',
  unchecked: 'alive; waiting to pass its first health check',
  unproven: ({ problem }) => say`waiting for its first successful probe${ifKnown`: ${problem}`}`,
  'ejected-flapping': ({ forMs }) => say`it failed too often; traffic resumes in ${age(forMs)}`,
  ejected: ({ cause }) => say`it ${outlierFault(cause)}, while other servers respond normally`,
  outdated: 'its host missed a deploy; repeat that deploy to put it back in rotation',
  'backup-line':
    'the template marks it as a backup server; it gets requests only while no active server is up',
  disabled: ({ place }) =>
    say`the template disables it (${place}); to use it, remove \`disabled\` there, then run muster apply`,
  draining: 'its own agent is draining it',
  drained: ({ by, since, note, undo, heldBack }) =>
    say`drained by ${by}${ifKnown` since ${utc(since)}`}${ifKnown`: ${note}`}${ifKnown`; to undo: ${undo && shell`muster drain --undo ${undo}`}`}${ifKnown`; still in rotation, because pool ${heldBack} has no other live server`}`,
  'host-drained': ({ by }) =>
    say`${by} drained its host; it keeps serving until a replacement runs on another host`,
  failed: "its member failed, so HAProxy's health checks decide whether it gets requests",
  'failed-answers':
    'its member failed, but the server is still responding to this load balancer; HAProxy has no health check for it',
  'failed-silent':
    'its member failed, and the server is not responding to this load balancer; HAProxy has no health check for it',
  'failed-unproven': 'its member failed before the first successful probe',
  'failed-draining': 'its member failed while the server was being drained',
  'failed-down': ({ member }) =>
    say`its member failed and the server failed its health checks, so it stays out of rotation until its agent is back. If only the agent is down, run: ${shell`muster drain --undo ${member}`}`,
  'container-gone': 'its container exited, and something else is now using its address',
  left: ({ requests, lateMs }) =>
    say`its member left${ifKnown`; ${count(requests, 'open request')}`}${ifKnown`; the drain ended after ${age(lateMs)}`}`,
  reaped: 'its member was removed from the member list',
  withdrawn: 'its member withdrew it',
  moving: 'its member changed its address, and the server at the new address is not ready yet',
  replaced: ({ by }) => say`${by} is now using its address`,
  unclaimed: ({ forMs }) =>
    say`no member announces it; it will be drained unless a member announces it within ${age(forMs)}`,
  'unclaimed-unjoined': 'found in HAProxy; this node has not joined the cluster yet',
  'unclaimed-unknown':
    "no member announces it, but it stays in rotation while its health checks pass, because members have announced fewer than half of HAProxy's servers so far",
  'unclaimed-last': 'no member announces it, but it is the last server in its pool',
  'unclaimed-leaves': ({ requests, lateMs }) =>
    say`no member announced it${ifKnown`; ${count(requests, 'open request')}`}${ifKnown`; the drain ended after ${age(lateMs)}`}`,
  'unclaimed-unread': ({ list }) =>
    say`found in HAProxy; it is kept until Muster can read a valid list from ${list}`,
  listed: ({ list }) => say`listed in ${list}`,
  backup:
    'it has a lower priority in the server list; it gets requests only when no other server is available',
  'list-new': ({ list }) => say`newly listed in ${list}; it gets requests once it answers a probe`,
  'list-drains': ({ list, why }) => say`${list} ${why}`,
  'list-lost': ({ list }) =>
    say`it disappeared from ${list}, perhaps by mistake; it stays in rotation as long as it answers`,
  'list-unknown-down': ({ list }) =>
    say`it stays out of rotation until ${list} can be read again, because it went down and another program may now be using its address. It is used only if the pool has too few other servers`,
  'list-lost-down': ({ list }) => say`it disappeared from ${list} and stopped answering`,
  'unlisted-waits':
    "none of its pool's providers lists it, but it stays for now, because no other server is in rotation yet",
  unlisted: ({ requests, lateMs }) =>
    say`none of its pool's providers lists it${ifKnown`; ${count(requests, 'open request')}`}${ifKnown`; the drain ended after ${age(lateMs)}`}`,
  vanished: 'no longer in HAProxy',
  'no-pool': 'its pool is no longer in the configuration',
  'not-allowed': "its address is not in its pool's allow_servers",
  'checks-pass': 'its health checks are passing again',
  'checks-fail': 'its health checks are failing',
  maintenance: 'it is disabled in HAProxy',
  'not-placed': 'not added to HAProxy yet',
}

/** The messages for the problems that outlier detection reports. */
export const DETECTIONS: Sentences<Detection, 'detector'> = {
  flapping: ({ server, forMs }) => say`${server} failed too often; traffic resumes in ${age(forMs)}`,
  outlier: ({ server, pool, cause, isEjected, isConfirmed }) => {
    const traffic = isEjected
      ? say`it gets no new requests in pool ${pool}`
      : say`it stays in pool ${pool}, because no other server is doing better, or too many are already out of rotation`
    return say`${server} ${outlierFault(cause)}: ${traffic}${isEjected && isConfirmed ? '. The problem persists, so its process needs to be restarted' : ''}`
  },
  'silent pool': ({ pool }) =>
    say`the servers in pool ${pool} are not answering any requests: they are hung, overloaded, or waiting for something they share, such as a database`,
  'slow server': ({ server, pool, share: part }) =>
    say`${server} is much slower than the other servers in pool ${pool}, so it gets only ${fractionText(part)} of its normal traffic`,
  'mass disappearance': ({ failed, of, pool }) =>
    say`${failed} of ${of} servers in pool ${pool} belong to failed members; they stay in rotation while their health checks pass`,
}
