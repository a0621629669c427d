/** The two lines below the headline: the cause of a trouble, and the next step. */
import type { ReportStep } from '../../api/index.ts'
import type { Finding } from '../findings/cases.ts'
import { fieldOf, sentenceOf } from '../findings/sentence.ts'
import { type Code, fillTemplate, type Sentence } from '../../messages/index.ts'

const ENDED = [
  'The last error of {name}: {service.errorLine|quoted}',
  'The process of {name} ended: {service.failure}',
  'The process of {name} ended[: {service.reason}]',
]

/** Short causes: only facts, and no advice. Other findings get the sentence of `muster why`. */
const CAUSES: Readonly<Partial<Record<Code, Sentence>>> = {
  crashed: ENDED,
  'crash-loop': ENDED,
  quarantined: ENDED,
  frozen: 'A signal or a debugger has stopped the process of {name}',
  'wrong-port': '{name} listens on port {service.listens}, but is configured for port {service.port}',
  'not-ready': '{name} has run for {service.stateAgeMs} and is not ready[: {notReadyReason}]',
  'check-status': 'The health check of {name} answered {checkAnswer}[: {server.probe.body|quoted}]',
  'refused-connection': 'Nothing listens on {server.address}',
  timeout: 'The health check of {name} gets no answer in time',
  unreachable: 'HAProxy gets no connection to {server.address}[: {server.check.words}]',
  failed: 'The agent of {name} is not heard, and its server gets no requests',
  'failed-served': 'The agent of {name} is not heard, but its server still takes requests',
  errors: 'The health check passes, but other requests fail',
  slow: '{name} answers much slower than the others, so it gets only {guard.share|share} of its normal traffic',
  drained: '{name} was drained by {drain.by}[: {drain.reason|quoted}]',
  partition:
    '{facts.node} lost contact with {facts.cluster.failedTogether|host} at about the same time',
  disk: '{facts.node} cannot write files: {warning.message}',
  'disk-full': 'The disk of {facts.node} is full',
  journal: '{facts.node} cannot write its journal: {facts.journalProblem}',
  'haproxy-down': 'HAProxy is {facts.balancer.haproxy}, so nothing is known of its servers',
  'requests-fail': ['{failureCause}', 'No cause is known'],
  'requests-queue': 'All servers of pool {name} have reached their max_connections',
  'no-requests':
    'Before, {warning.rate} requests arrived each second. The end of a load test looks the same',
}
const OWN_CERTIFICATE_CAUSE = 'The end date of {name} is {warning.until|utc}'

type Step = readonly [advice: string, command?: string]

const LOGS = 'muster logs {service.name} --everywhere'
const WHY = 'muster why {name}'
const DOCTOR = 'muster doctor'
const READ_LOG: Step = ['Read the log.', LOGS]
const CHECK_HOST: Step = ['Check that the host of {name} is on, and its network.', WHY]
const CORRECT_FILES: Step = ['Correct the file on {facts.node}, then test it.', 'muster plan']
const FREE_SPACE: Step = ['Free some space on the disk of {facts.node}.']
const SEE_REQUESTS: Step = ['See which requests fail.', 'muster logs access']
const RENEW_FILE: Step = ['Renew the file on {facts.node}, then load it.', 'muster apply']

/** The advice of docs/why.md, in short. */
const STEPS: Readonly<Partial<Record<Code, Step>>> = {
  crashed: READ_LOG,
  'crash-loop': READ_LOG,
  quarantined: READ_LOG,
  'not-ready': READ_LOG,
  frozen: ['Continue the process, on {service.node}.', 'kill -CONT {service.pid}'],
  'wrong-port': ['Correct the port in the application, or in muster.yaml on {service.node}.'],
  'check-status': ['Repair the application, or correct the path of the check.', WHY],
  failed: CHECK_HOST,
  unreachable: CHECK_HOST,
  'failed-served': ['Restart the agent on {member.name}. Its service keeps running.'],
  slow: ['Look at its host and its data.', WHY],
  errors: SEE_REQUESTS,
  drained: ['Take a server back.', 'muster drain --undo {drain.server}[ --pool {drain.pool}]'],
  'drain-held-back': ['Start another server.'],
  'changed-by-hand': ['Restore it.', 'muster apply'],
  partition: ['Check the network of {facts.node}, and its gossip port for UDP and TCP.'],
  alone: ['Check cluster.join in muster.yaml on {facts.node}.'],
  'haproxy-down': ['See what is known of it, on {facts.node}.', 'muster why haproxy'],
  template: CORRECT_FILES,
  'config-refused': CORRECT_FILES,
  'config-invalid': CORRECT_FILES,
  disk: FREE_SPACE,
  'disk-full': FREE_SPACE,
  journal: FREE_SPACE,
  'requests-fail': SEE_REQUESTS,
  'requests-queue': ['Add servers, or raise max_connections.'],
  'no-requests': ['Check DNS, the firewall and the network in front of the balancers.'],
  'other-balancer': ['Ask {name}, on that host.', DOCTOR],
}

/** People copy the commands, and names can come from strangers. */
const SHELL_WORD = /^\w[\w@:./-]*$/

/** Returns the cause of a finding as one sentence: a quote of the program if there is one. */
export function causeOf(finding: Finding): string {
  const root = rootOf(finding)
  const template = isOwnCertificate(root) ? OWN_CERTIFICATE_CAUSE : CAUSES[root.code]
  if (template !== undefined) return `${fillTemplate(template, path => fieldOf(root.about, path))}.`
  return `${sentenceOf(root).replace(/^(the|pool|no|all) /, word => word[0]?.toUpperCase() + word.slice(1))}.`
}

export function nextStepOf(finding: Finding): ReportStep {
  const root = rootOf(finding)
  const { code, about } = root
  const usual: Step = ['See all that is known.', (about.server ?? about.member) ? WHY : DOCTOR]
  const [advice, command] = isOwnCertificate(root) ? RENEW_FILE : (STEPS[code] ?? usual)
  const read = (path: string) => fieldOf(about, path)
  const readWord = (path: string) => {
    const value = read(path)
    return value !== undefined && SHELL_WORD.test(String(value)) ? value : undefined
  }
  return {
    advice: fillTemplate(advice, read),
    // If a name is not safe for a shell, the command is `muster doctor`.
    command: command && fillTemplate([command, DOCTOR], readWord),
  }
}

/** True for a file of the user. Its name is a path, not a host name. */
export function isOwnCertificate({ about: { warning } }: Finding): boolean {
  return warning !== undefined && 'also' in warning && warning.also?.code === 'certificate-own'
}

/** For an empty pool, returns the finding of its worst server, because that is the cause. */
function rootOf(finding: Finding): Finding {
  return (finding.code === 'pool-empty' && finding.about.worstFinding) || finding
}
