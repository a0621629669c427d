/** The alerts about certificates, and the sentences that say why an order has failed. */
import {
  age,
  type AlertTypes,
  ifKnown,
  type NextStep,
  say,
  sentenceMaker,
  type Sentences,
  shell,
  type TemporaryStorage,
  utc,
} from '../../base/tools/index.ts'
import { CANNOT_ASK, NO_KEY } from '../../cluster/node/sentences.ts'
import type { CertificateStatus } from './index.ts'

/** The state of a certificate. All codes except `certificate-valid` are alerts. */
export interface CertificateMessage {
  readonly code: `certificate-${'valid' | 'missing' | 'not-renewed' | 'expires' | 'expired' | 'unused'}`
  /** The host name, or the path of the user's own file. */
  readonly name: string
  /** `until` is the certificate's expiry time, and `renewal` the time of its renewal. In ISO 8601. */
  readonly until?: string
  readonly renewal?: string
  readonly balancers: readonly string[]
  readonly isPending?: boolean
  /** True during the usual wait of a new name for its first certificate. */
  readonly isNew?: boolean
  readonly orderedBy?: string | undefined
  /** Set in an alert that also stands for so many other names with the same fault. */
  readonly others?: number
  /**
   * Why there is no newer certificate. The code `certificate-own` means that the file is the user's own,
   * so Muster does not renew it.
   */
  readonly also:
    | (CertificateStatus['problem'] & { readonly name: string })
    | { readonly code: 'certificate-own' }
    | undefined
}

export type CertificateFault = CertificateMessage & {
  readonly code: Exclude<CertificateMessage['code'], 'certificate-valid'>
}

export function isCertificateFault(message: CertificateMessage): message is CertificateFault {
  return message.code !== 'certificate-valid'
}

/** An alert about the state of a certificate, or about a fault that stops balancers from sharing it. */
export type CertificateAlert =
  | CertificateFault
  /** A cluster key or balancer key is missing, so other balancers cannot copy this agent's certificates. */
  | { readonly code: 'certificates-without-key' }
  /** No other balancer has the certificates, and the state directory is on temporary storage. */
  | {
      readonly code: 'certificates-not-kept'
      readonly stateDir: string
      readonly place: TemporaryStorage
    }
  /** This agent cannot ask these balancers for their certificates. */
  | { readonly code: 'certificates-unshared'; readonly silent: readonly string[] }
  /** The clock of the balancer `ahead` shows a later time than that of `behind`. */
  | {
      readonly code: 'clock-differs'
      readonly ahead: string
      readonly behind: string
      readonly differenceMs: number
    }
  /** The agent of `balancer` does not answer, and its last known certificate for `host` has expired. */
  | {
      readonly code: 'certificate-stale'
      readonly balancer: string
      readonly host: string
      readonly until: string
    }

const NOT_KEPT: Readonly<Record<string, string>> = {
  memory: 'which is in memory, and lost at each boot',
  container: 'which is lost with this container',
  'anonymous-volume': 'a volume without a name, which a new container does not get',
}

const LIMITS: Readonly<Record<string, string>> = {
  orders: "Let's Encrypt takes only 300 new orders in 3 hours",
  domain: "Let's Encrypt signs only 50 new names a week below one domain. A wildcard counts as one",
  name: "Let's Encrypt signs only five certificates a week for one name",
  failures: "Let's Encrypt allows only five failed checks an hour for one name",
  'retry-after': 'the certificate authority has demanded a pause',
}

export const CERTIFICATE_SENTENCES: Sentences<
  CertificateMessage | NonNullable<CertificateMessage['also']>
> = {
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
    say`HAProxy does not use the certificate ${name}: no bind line of the template has acme.crt (the guide to HTTPS in the manual of Muster)`,
  'certificate-own': 'renew the file, then run muster apply',
  'acme-no-address': ({ name, detail, retryInMs }) =>
    say`${name} has no address in DNS (${detail}). Add a record for each balancer${nextOrder(retryInMs)}`,
  'acme-no-response': ({ name, ip, detail, retryInMs }) =>
    say`${name} points to ${ip}, where no balancer of this cluster answers on port 80 (${detail}). Check DNS and the firewall${nextOrder(retryInMs)}`,
  'acme-wrong-response': ({ name, ip, detail, retryInMs }) =>
    say`${name} points to ${ip}, not to a balancer of this cluster: the challenge gets ${detail} there. Correct DNS. If that is a balancer, it needs the name in tls.hosts, and acme.lines in a template of your own${nextOrder(retryInMs)}`,
  'acme-unreachable': ({ by, detail, retryInMs }) =>
    say`${by} gets no response from the certificate authority: ${detail}${nextOrder(retryInMs)}`,
  'acme-refused': ({ detail, retryInMs }) =>
    say`the certificate authority has refused the order: ${detail}${nextOrder(retryInMs)}`,
  'acme-challenge': ({ detail, retryInMs }) =>
    say`the certificate authority could not check the name: ${detail}${nextOrder(retryInMs)}`,
  'acme-blocked': ({ name, ip, detail, retryInMs }) =>
    say`the certificate authority cannot connect to ${ip ?? name}, port 80, although this balancer can. Look at the firewall: port 80 must be open to all addresses. The authority says: ${detail}${nextOrder(retryInMs)}`,
  'acme-bad-response': ({ detail, retryInMs }) =>
    say`the response of the certificate authority cannot be used: ${detail}. Check acme.directory${nextOrder(retryInMs)}`,
  'acme-ca-file': ({ by, detail, retryInMs }) =>
    say`${by} cannot read acme.ca: ${detail}${nextOrder(retryInMs)}`,
  'acme-hook': ({ by, detail, retryInMs }) =>
    say`acme.dns_hook has failed on ${by}: ${detail}${nextOrder(retryInMs)}`,
  'acme-clock': ({ by, detail }) =>
    say`the clock of ${by} is wrong, so nothing was ordered. The time of the certificate authority was ${utc(detail)}. Set the clock`,
  'acme-limit': ({ name, limit, until }) =>
    say`${name} waits until ${utc(until)}, because ${LIMITS[say`${limit}`]}`,
  'acme-disk': ({ by, detail }) => say`${by} cannot write its certificates: ${detail}`,
  'acme-not-loaded': ({ by, detail }) =>
    say`HAProxy on ${by} has not loaded the newest certificates: ${detail}`,
}

const certificateSentence = sentenceMaker<CertificateMessage>({ code: CERTIFICATE_SENTENCES })

/** Makes the type of an alert about one certificate. */
function certificateAlert(code: 'certificate-missing' | 'certificate-expires', words: string) {
  const isOwn = ({ also }: CertificateMessage) => also?.code === 'certificate-own'
  return {
    code,
    topic: 'host',
    severity: 'warning',
    // The first name of a group changes with each new certificate, but the alert is the same.
    subject: ({ code: state, name, others, also }: CertificateMessage) =>
      others === undefined ? name : say`many names (${state}, ${also?.code ?? 'pending'})`,
    summary: ({ name, others }: CertificateMessage) =>
      say`The certificate ${name.slice(name.lastIndexOf('/') + 1)} ${words}${ifKnown`, like ${others} others`}`,
    description: (message: CertificateMessage) =>
      certificateSentence(isOwn(message) ? { ...message, also: undefined } : message),
    next: (message: CertificateMessage): NextStep =>
      isOwn(message)
        ? [
            'Renew the file, or remove it from tls.certificates if Muster has a certificate for its domains. Then run',
            'muster apply',
          ]
        : [
            'See the guide to HTTPS in the manual of Muster. To look again',
            shell`muster why ${message.name}`,
          ],
  } as const
}

export const CERTIFICATE_ALERTS: AlertTypes<CertificateAlert> = {
  'certificate-missing': {
    ...certificateAlert('certificate-missing', 'is missing'),
    severity: ({ isNew, also }) => (isNew === true && also === undefined ? 'info' : 'warning'),
  },
  'certificate-unused': certificateAlert('certificate-missing', 'is not used'),
  'certificate-not-renewed': certificateAlert('certificate-expires', 'is not renewed'),
  'certificate-expires': certificateAlert('certificate-expires', 'expires soon'),
  'certificate-expired': {
    ...certificateAlert('certificate-expires', 'has expired'),
    severity: 'critical',
  },
  'certificate-stale': {
    code: 'certificate-expires',
    topic: 'host',
    severity: 'warning',
    subject: ({ balancer }) => balancer,
    summary: ({ balancer }) => say`${balancer} may show an expired certificate`,
    description: ({ balancer, host, until }) =>
      say`the last certificate that ${balancer} had for ${host} has expired at ${utc(until)}. Its agent does not answer, so its HAProxy may still show that certificate`,
    next: ({ balancer }) => say`Start the agent of ${balancer} again, or stop its HAProxy`,
  },
  'certificates-without-key': {
    ...NO_KEY,
    description:
      'certificates stay on this balancer, and orders can fail, because balancers share them only with a cluster key and a balancer key',
    next: [
      'Write the same cluster.balancer_key into muster.yaml of each balancer, and restart its agent. To make one',
      'muster keygen',
    ],
  },
  'certificates-not-kept': {
    topic: 'host',
    severity: 'warning',
    summary: ({ node }) => say`${node} will lose its certificates`,
    description: ({ stateDir, place }) =>
      say`the certificates are in ${stateDir}, ${NOT_KEPT[say`${place}`]}. Lost certificates are ordered again, and Let's Encrypt signs only five a week for one name`,
    next: ({ place }) =>
      place === 'memory' ? 'Move state_dir to a disk' : 'Mount a named volume there',
  },
  'certificates-unshared': {
    ...CANNOT_ASK,
    description: ({ silent }) =>
      say`this balancer cannot copy certificates from ${silent}, and orders its own`,
  },
  'clock-differs': {
    topic: 'host',
    severity: 'warning',
    subject: ({ ahead }) => ahead,
    summary: ({ ahead, behind }) => say`The clocks of ${ahead} and ${behind} differ`,
    description: ({ ahead, behind, differenceMs }) =>
      say`the clock of ${ahead} is ${age(differenceMs)} ahead of that of ${behind}. Muster judges certificates by the earlier one`,
    next: ['Set the wrong clock', 'timedatectl'],
  },
}

function nextOrder(retryInMs: number | undefined): string {
  return ifKnown`. The next order is in ${age(retryInMs)}`
}
