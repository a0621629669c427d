/** The sentences for the state of a server, and for outlier detection. */
import { age, count, ifKnown, say, type Sentences, share, shell, utc } from '../../base/tools/index.ts'
import type { Detection, Reason } from './index.ts'

const outlierFault = (cause: unknown) =>
  cause === 'hung' ? 'answers none of its requests' : 'answers with errors'

export const SERVER_REASONS: Sentences<Reason> = {
  'new': 'new',
  announced: 'announced ready',
  alive: "alive; in traffic while HAProxy's checks pass",
  unchecked: 'alive, waits for its first good check',
  unproven: ({ problem }) => say`waits for its first good probe${ifKnown`: ${problem}`}`,
  'ejected-flapping': ({ forMs }) => say`it failed too often; traffic resumes in ${age(forMs)}`,
  ejected: ({ cause }) => say`it ${outlierFault(cause)}, while others answer`,
  outdated: 'its host has missed a deploy; to admit it again, repeat that deploy',
  'backup-line': 'the template makes it a backup; it gets requests only while no active server is up',
  disabled: ({ place }) =>
    say`the template has it disabled (${place}); to use it, remove \`disabled\` there, then run muster apply`,
  draining: 'its own agent drains it',
  drained: ({ by, since, note, undo, heldBack }) =>
    say`drained by ${by}${ifKnown` since ${utc(since)}`}${ifKnown`: ${note}`}${ifKnown`; to undo: ${undo && shell`muster drain --undo ${undo}`}`}${ifKnown`; still in traffic, because pool ${heldBack} has no other live server`}`,
  'host-drained': ({ by }) =>
    say`${by} has drained its host; it serves until another host has replaced it`,
  failed: 'its member failed, but HAProxy checks the server itself',
  'failed-answers': 'its member failed, but it answers this balancer; HAProxy does not check it',
  'failed-silent': 'its member failed, and it does not answer this balancer; HAProxy does not check it',
  'failed-unproven': 'its member failed before the first good probe',
  'failed-draining': 'its member failed while the server was drained',
  'failed-down': ({ member }) =>
    say`its member and its checks failed; it stays out until its agent is back. If only its agent is down: ${shell`muster drain --undo ${member}`}`,
  'container-gone': 'its container has ended, and something else has its address',
  left: ({ requests, lateMs }) =>
    say`its member left${ifKnown`; ${count(requests, 'open request')}`}${ifKnown`; the drain ended after ${age(lateMs)}`}`,
  reaped: 'its member was reaped',
  withdrawn: 'its member withdrew it',
  moving: 'its member has moved, and the server at the new address is not ready yet',
  replaced: ({ by }) => say`${by} has its address now`,
  unclaimed: ({ forMs }) =>
    say`no member announces it; if none does within ${age(forMs)}, it will be drained`,
  'unclaimed-unjoined': 'found in HAProxy; this node has not joined the cluster yet',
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
  'not-allowed': 'allow_servers of its pool lacks its address',
  'checks-pass': "HAProxy's checks pass again",
  'checks-fail': "HAProxy's checks fail",
  maintenance: 'it is switched off in HAProxy',
  'not-placed': 'HAProxy does not have it yet',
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
