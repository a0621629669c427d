/** Describes how a server fails HAProxy's health checks or the agent's probe. */
import { ifKnown, quoteLine, say } from '../../../../base/tools/index.ts'
import { type Case, type CaseWith, hasPart } from '../cases.ts'

type ServerCase = CaseWith<'server'>

/**
 * The message for each way in which a check can fail. Each message completes a sentence about the
 * server.
 */
const FAILURES = {
  status: about =>
    say`${requestText(about)} answered ${statusCodeText(about)}${failureCountText(about)}${ifKnown`; last body ${quoteLine(about.server.probe?.body)}`}`,
  refused: about =>
    say`nothing is listening on ${about.server.address}: connection refused${failureCountText(about)}${loopbackHint(about)}`,
  timeout: about =>
    say`${requestText(about)} timed out${failureCountText(about)}: the process is frozen or overloaded, or its host is down or unreachable`,
  unreachable: about =>
    say`cannot connect to ${about.server.address}${haproxyMessageText(about)}${failureCountText(about)}; its host may be down or disconnected, or the network may be dropping packets`,
  tls: about => say`TLS fails${haproxyMessageText(about)}${failureCountText(about)}`,
  socket: about =>
    say`HAProxy cannot open a connection${haproxyMessageText(about)}${failureCountText(about)}`,
  response: about => {
    const { server, facts } = about
    const expected = facts.pools.find(({ name }) => name === server.pool)?.expects
    if (expected)
      return say`${server.address} is not returning the response that the check expects (${expected})${failureCountText(about)}`
    if (server.check?.words)
      return say`HAProxy reports${haproxyMessageText(about)}${failureCountText(about)}`
    return say`${requestText(about)}: ${server.probe?.problem ?? server.check?.status}`
  },
} satisfies Record<string, (about: ServerCase) => string>
type CheckFailure = keyof typeof FAILURES

/**
 * Maps HAProxy's `check_status` to the kind of failure. Any other failure status is treated as
 * `response`.
 */
const BY_CHECK_STATUS: ReadonlyMap<string, CheckFailure> = new Map([
  ['L4CON', 'refused'],
  ['L4TOUT', 'unreachable'],
  ['L6RSP', 'tls'],
  ['L6TOUT', 'timeout'],
  ['L7STS', 'status'],
  ['L7TOUT', 'timeout'],
  ['PROCTOUT', 'timeout'],
  ['SOCKERR', 'socket'],
])
/**
 * Translates HAProxy's generic check messages into plain English. HAProxy uses them when it has no
 * specific message, such as `Connection refused`.
 */
const PLAIN_CHECK_MESSAGES: ReadonlyMap<string, string> = new Map([
  ['Layer4 timeout', 'the connection attempt timed out'],
  ['Layer4 connection problem', 'the connection failed'],
  ['Layer6 timeout', 'the TLS handshake got no response'],
  ['Layer6 invalid response', 'the response is not TLS'],
  ['Layer7 timeout', 'the response came too late'],
  ['Layer7 invalid response', 'the response is not what the check expects'],
  ['Layer7 wrong status', 'the response has the wrong status'],
])
/** Matches the values of `check_status` for a check that passed or has no result yet. */
const NOT_FAILED = /^$|^UNK$|^INI$|OKC?$/

/**
 * Returns the way in which HAProxy's health check fails. If that check isn't failing, returns the way
 * in which the agent's probe failed, or undefined if neither is failing.
 */
export function classifyCheckFailure({ server, facts }: ServerCase): CheckFailure | undefined {
  const { check, probe } = server
  if (check !== undefined && !NOT_FAILED.test(check.status)) {
    const code = BY_CHECK_STATUS.get(check.status) ?? 'response'
    const pool = facts.pools.find(
      ({ name, balancer }) => name === server.pool && balancer === server.balancer,
    )
    // If the check expects a specific response, HAProxy also reports a wrong response as a timeout.
    if (code === 'timeout' && pool?.expects !== undefined) return 'response'
    // `L4CON` can mean a refused connection, but also another error such as "no route to host".
    const hasOtherError = check.words !== '' && !/refused/i.test(check.words)
    return code === 'refused' && hasOtherError ? 'unreachable' : code
  }
  if (probe?.problem === undefined) return undefined
  if (probe.code !== undefined) return 'status'
  if (probe.failure === 'refused') return 'refused'
  return probe.failure === 'late' ? 'timeout' : 'response'
}

/** Describes how the server's check fails. Returns undefined if the check isn't failing. */
export function checkFailureText(about: Case): string | undefined {
  if (!hasPart(about, 'server')) return undefined
  const failure = classifyCheckFailure(about)
  return failure && FAILURES[failure](about)
}

function requestText({ server }: ServerCase): string {
  return server.probe?.request ?? 'the check'
}

function statusCodeText({ server }: ServerCase): string | number {
  return server.probe?.code || server.check?.code || 'with an error'
}

function haproxyMessageText({ server }: ServerCase): string {
  const words = server.check?.words
  return ifKnown`: ${PLAIN_CHECK_MESSAGES.get(words ?? '') ?? words}`
}

/**
 * Returns a hint to listen on 0.0.0.0 if the service responds to probes from its own host but refuses
 * the load balancer's probe. Otherwise returns an empty string.
 */
function loopbackHint({ server, service }: ServerCase): string {
  const respondsLocally = service?.probe !== undefined && service.probe.problem === undefined
  return respondsLocally && server.probe?.failure === 'refused'
    ? "; the service only answers local connections, so make it listen on 0.0.0.0. If it already does, add the source address of this load balancer to firewall.allow on the service's host"
    : ''
}

function failureCountText({ server }: ServerCase): string {
  const failed = server.check?.failed ?? 0
  return failed > 1 ? ` (${failed} checks failed)` : ''
}
