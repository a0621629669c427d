/** The alerts about certificates, and the messages that explain why an order failed. */
import {
  age,
  type AlertTypes,
  ifKnown,
  type NextStep,
  say,
  createSentenceFormatter,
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
  /** The host name, or the path of a certificate file that the user supplied. */
  readonly name: string
  /**
   * The certificate's expiry time in ISO 8601 format. `renewal` is its renewal time, in the same
   * format.
   */
  readonly until?: string
  readonly renewal?: string
  readonly balancers: readonly string[]
  readonly isPending?: boolean
  /** True while a newly added domain is within the normal waiting time for its first certificate. */
  readonly isNew?: boolean
  readonly orderedBy?: string | undefined
  /** The number of other domains with the same fault, if this alert covers them too. */
  readonly others?: number
  /**
   * The reason why no newer certificate is available. The code `certificate-own` means that the user
   * supplied the certificate file, so Muster doesn't renew it.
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

/**
 * An alert about the state of a certificate, or about a fault that stops load balancers from sharing
 * certificates.
 */
export type CertificateAlert =
  | CertificateFault
  /**
   * The cluster key or balancer key is missing, so other load balancers cannot copy this agent's
   * certificates.
   */
  | { readonly code: 'certificates-without-key' }
  /** No other load balancer has the certificates, and the state directory is on temporary storage. */
  | {
      readonly code: 'certificates-not-kept'
      readonly stateDir: string
      readonly place: TemporaryStorage
    }
  /** This agent cannot get the certificates from the load balancers listed in `silent`. */
  | { readonly code: 'certificates-unshared'; readonly silent: readonly string[] }
  /**
   * The clock of the load balancer named in `ahead` is ahead of the clock of the one named in `behind`.
   */
  | {
      readonly code: 'clock-differs'
      readonly ahead: string
      readonly behind: string
      readonly differenceMs: number
    }
  /** The agent on `balancer` doesn't respond, and its last known certificate for `host` has expired. */
  | {
      readonly code: 'certificate-stale'
      readonly balancer: string
      readonly host: string
      readonly until: string
    }

const NOT_KEPT: Readonly<Record<string, string>> = {
  memory: 'which is in memory and is lost at every reboot',
  container: 'which is lost when this container is removed',
  'anonymous-volume': 'an anonymous volume, which a new container will not inherit',
}

const LIMITS: Readonly<Record<string, string>> = {
  orders: "Let's Encrypt allows only 300 new orders in 3 hours",
  domain:
    "Let's Encrypt issues only 50 new certificates per week for each registered domain. A wildcard counts as one",
  name: "Let's Encrypt issues only five certificates per week for the same domain",
  failures: "Let's Encrypt allows only five failed validations per hour for the same domain",
  'retry-after': 'the certificate authority asked Muster to wait',
}

export const CERTIFICATE_SENTENCES: Sentences<
  CertificateMessage | NonNullable<CertificateMessage['also']>
> = {
  'certificate-valid': ({ name, until, balancers, renewal }) =>
    say`the certificate ${name} is valid until ${utc(until)} and is installed on ${balancers}${ifKnown`; Muster will renew it at ${utc(renewal)}`}`,
  'certificate-missing': ({ name, orderedBy }) =>
    say`${name} has no certificate yet${ifKnown`; ${orderedBy} is ordering one`}`,
  'certificate-not-renewed': ({ name, until, orderedBy }) =>
    say`the certificate ${name} has not been renewed yet, but is valid until ${utc(until)}${ifKnown`; ${orderedBy} is renewing it`}`,
  'certificate-expires': ({ name, until, orderedBy }) =>
    say`the certificate ${name} expires at ${utc(until)}${ifKnown`; ${orderedBy} is renewing it`}`,
  'certificate-expired': ({ name, until, orderedBy }) =>
    say`the certificate ${name} expired at ${utc(until)}${ifKnown`; ${orderedBy} is renewing it`}`,
  'certificate-unused': ({ name }) =>
    say`HAProxy does not use the certificate ${name}, because no bind line in the template contains acme.crt (see the HTTPS guide in Muster's manual)`,
  'certificate-own': 'replace the file with a renewed certificate, then run muster apply',
  'acme-no-address': ({ name, detail, retryInMs }) =>
    say`${name} does not resolve to an address (${detail}). Add a DNS record that points to a load balancer${nextAttemptText(retryInMs)}`,
  'acme-no-response': ({ name, ip, detail, retryInMs }) =>
    say`${name} resolves to ${ip}, but none of this cluster's load balancers answers there on port 80 (${detail}). Check DNS and the firewall${nextAttemptText(retryInMs)}`,
  'acme-wrong-response': ({ name, ip, detail, retryInMs }) =>
    say`${name} resolves to ${ip}, which does not appear to be one of this cluster's load balancers: a test of the ACME challenge returned ${detail}. Correct the DNS record. If that address is a load balancer, add the domain to its tls.hosts, and make sure that a custom template includes acme.lines${nextAttemptText(retryInMs)}`,
  'acme-unreachable': ({ by, detail, retryInMs }) =>
    say`${by} got no response from the certificate authority: ${detail}${nextAttemptText(retryInMs)}`,
  'acme-refused': ({ detail, retryInMs }) =>
    say`the certificate authority refused the order: ${detail}${nextAttemptText(retryInMs)}`,
  'acme-challenge': ({ detail, retryInMs }) =>
    say`the certificate authority could not validate the domain: ${detail}${nextAttemptText(retryInMs)}`,
  'acme-blocked': ({ name, ip, silent, detail, retryInMs }) =>
    silent?.length
      ? say`${name} also resolves to ${silent}, where no load balancer answers on port 80, and the certificate authority does not try every address. Start the load balancer there or open its port 80, or else remove the DNS record. The certificate authority reported: ${detail}${nextAttemptText(retryInMs)}`
      : say`the certificate authority cannot connect to port 80 of ${ip ?? name}, although this load balancer can. Check the firewall: port 80 must be open to all addresses. The certificate authority reported: ${detail}${nextAttemptText(retryInMs)}`,
  'acme-bad-response': ({ detail, retryInMs }) =>
    say`the certificate authority sent an unusable response: ${detail}. Check acme.directory${nextAttemptText(retryInMs)}`,
  'acme-ca-file': ({ by, detail, retryInMs }) =>
    say`${by} cannot read acme.ca: ${detail}${nextAttemptText(retryInMs)}`,
  'acme-hook': ({ by, detail, retryInMs }) =>
    say`acme.dns_hook failed on ${by}: ${detail}${nextAttemptText(retryInMs)}`,
  'acme-clock': ({ by, detail }) =>
    say`the clock on ${by} is wrong, so no certificate was ordered. According to the certificate authority, the time was ${utc(detail)}. Correct the clock`,
  'acme-limit': ({ name, limit, until }) =>
    say`the order for ${name} is postponed until ${utc(until)}, because ${LIMITS[say`${limit}`]}`,
  'acme-disk': ({ by, detail }) => say`${by} cannot write its certificates: ${detail}`,
  'acme-not-loaded': ({ by, detail }) =>
    say`HAProxy on ${by} has not loaded the newest certificates: ${detail}`,
}

const certificateSentence = createSentenceFormatter<CertificateMessage>({ code: CERTIFICATE_SENTENCES })

/**
 * Creates the definition of an alert about one certificate.
 * @param words The end of the alert's summary, such as "is missing".
 */
function certificateAlert(code: 'certificate-missing' | 'certificate-expires', words: string) {
  const isUserSupplied = ({ also }: CertificateMessage) => also?.code === 'certificate-own'
  return {
    code,
    topic: 'host',
    severity: 'warning',
    // An alert for a group of domains gets a generic subject. The group's first domain changes each
    // time a certificate is issued, so using its name would make the same alert look new each time.
    subject: ({ code: state, name, others, also }: CertificateMessage) =>
      others === undefined ? name : say`many domains (${state}, ${also?.code ?? 'pending'})`,
    summary: ({ name, others }: CertificateMessage) =>
      say`The certificate ${name.slice(name.lastIndexOf('/') + 1)} ${words}${ifKnown`, and the same applies to ${others} more`}`,
    description: (message: CertificateMessage) =>
      certificateSentence(isUserSupplied(message) ? { ...message, also: undefined } : message),
    next: (message: CertificateMessage): NextStep =>
      isUserSupplied(message)
        ? [
            'Replace the file with a renewed certificate, or remove the file from tls.certificates if Muster already manages a certificate for its domains. Then run',
            'muster apply',
          ]
        : [
            "See the HTTPS guide in Muster's manual. To check the certificate again",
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
  'certificate-not-renewed': certificateAlert('certificate-expires', 'has not been renewed'),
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
    summary: ({ balancer }) => say`${balancer} may be serving an expired certificate`,
    description: ({ balancer, host, until }) =>
      say`the last certificate that ${balancer} had for ${host} expired at ${utc(until)}. Its agent is not responding, so its HAProxy may still be serving that certificate`,
    next: ({ balancer }) => say`Start the agent on ${balancer} again, or stop HAProxy there`,
  },
  'certificates-without-key': {
    ...NO_KEY,
    description:
      'this load balancer cannot share its certificates, and certificate orders may fail, because sharing requires both a cluster key and a balancer key',
    next: [
      "Set the same cluster.balancer_key in the agent's configuration on every load balancer, then restart those agents. To generate a key",
      'muster keygen',
    ],
  },
  'certificates-not-kept': {
    topic: 'host',
    severity: 'warning',
    summary: ({ node }) => say`${node} will lose its certificates`,
    description: ({ stateDir, place }) =>
      say`the certificates are stored in ${stateDir}, ${NOT_KEPT[say`${place}`]}. Lost certificates have to be ordered again, and Let's Encrypt issues only five per week for the same domain`,
    next: ({ place }) =>
      place === 'memory' ? 'Move state_dir to a disk' : 'Mount a named volume at state_dir',
  },
  'certificates-unshared': {
    ...CANNOT_ASK,
    description: ({ silent }) =>
      say`this load balancer cannot copy certificates from ${silent}, so it orders its own`,
  },
  'clock-differs': {
    topic: 'host',
    severity: 'warning',
    subject: ({ ahead }) => ahead,
    summary: ({ ahead, behind }) => say`The clocks of ${ahead} and ${behind} differ`,
    description: ({ ahead, behind, differenceMs }) =>
      say`the clock on ${ahead} is ${age(differenceMs)} ahead of the clock on ${behind}. Muster uses the earlier time when it checks certificates`,
    next: ['Correct the clock that is wrong', 'timedatectl'],
  },
}

function nextAttemptText(retryInMs: number | undefined): string {
  return ifKnown`. The next attempt is in ${age(retryInMs)}`
}
