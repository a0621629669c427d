/** The alerts about certificates, and the sentences that say why an order has failed. */
import {
  type Advice,
  age,
  type AlertTypes,
  ifKnown,
  is,
  say,
  sentenceMaker,
  type Sentences,
  type TemporaryStorage,
  type Title,
  utc,
} from '../../base/tools/index.ts'
import type { CertificateStatus } from './index.ts'

/** The state of a certificate. All codes except `certificate-valid` are errors, unless the name is new. */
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
  /**
   * Why there is no newer certificate. The code `certificate-own` means that the file is the user's own,
   * so Muster does not renew it.
   */
  readonly also:
    | (CertificateStatus['problem'] & { readonly name: string })
    | { readonly code: 'certificate-own' }
    | undefined
}

/** An alert about the state of a certificate, or about a fault that stops balancers from sharing it. */
export type CertificateAlert =
  | CertificateMessage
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
  memory: 'which is in memory, and lost at each boot. Move state_dir to a disk',
  container: 'which is lost with this container. Mount a named volume there',
  'anonymous-volume':
    'a volume without a name, which a new container does not get. Mount a named volume there',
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
    say`HAProxy does not use the certificate ${name}: no bind line of the template has acme.crt (docs/guides/https.md)`,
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
  'acme-disk': ({ by, detail }) => say`${by} cannot write its certificates: ${detail}`,
  'acme-not-loaded': ({ by, detail }) =>
    say`HAProxy on ${by} has not loaded the newest certificates: ${detail}`,
}

const CERTIFICATE = {
  topic: 'host',
  level: 'error',
  subject: ({ name }: CertificateMessage) => name,
  name: ({ name }: CertificateMessage) => name.slice(name.lastIndexOf('/') + 1),
  title: ({ code, also }: CertificateMessage): Title => {
    const prefix = also?.code === 'certificate-own' ? 'The certificate' : 'The certificate for'
    if (code === 'certificate-expired') return { prefix, present: 'has expired', past: 'had expired' }
    if (code === 'certificate-missing') return { prefix, present: 'is missing', past: 'was missing' }
    return { prefix, present: 'is not renewed', past: 'was not renewed' }
  },
  sentence: sentenceMaker<CertificateMessage>({ code: CERTIFICATE_SENTENCES }),
  balancerNote: 'certificate trouble',
  cause: ({ name, until, also }: CertificateMessage) =>
    also?.code === 'certificate-own' ? say`The end date of ${name} is ${utc(until)}` : undefined,
  advice: ({ node, also }: CertificateMessage & { readonly node: string }): Advice | undefined =>
    also?.code === 'certificate-own'
      ? [say`Renew the file on ${node}, then load it.`, 'muster apply']
      : undefined,
} as const

export const CERTIFICATE_ALERTS: AlertTypes<CertificateAlert> = {
  'certificate-valid': { ...CERTIFICATE, level: 'ok' },
  'certificate-missing': {
    ...CERTIFICATE,
    level: ({ isNew, also }) => (isNew === true && also === undefined ? 'notice' : 'error'),
    impact: 'no-certificate',
  },
  'certificate-not-renewed': CERTIFICATE,
  'certificate-expires': CERTIFICATE,
  'certificate-expired': { ...CERTIFICATE, impact: 'expired' },
  'certificate-unused': CERTIFICATE,
  'certificates-without-key': {
    topic: 'host',
    level: 'error',
    sentence:
      'certificates stay on this balancer, and orders can fail, because balancers share them only with a cluster key and a balancer key. Write the same cluster.balancer_key into muster.yaml of each balancer, and restart its agent. To make one: muster keygen',
  },
  'certificates-not-kept': {
    topic: 'host',
    level: 'error',
    sentence: ({ stateDir, place }) =>
      say`the certificates are in ${stateDir}, ${NOT_KEPT[say`${place}`]}. Lost certificates are ordered again, and Let's Encrypt signs only five a week for one name`,
  },
  'certificates-unshared': {
    topic: 'member',
    level: 'error',
    sentence: ({ silent }) =>
      say`this balancer cannot copy certificates from ${silent}, and orders its own. Open port 7947 (api.peer_port) between the balancers, and give all of them the same cluster.balancer_key`,
  },
  'certificate-stale': {
    topic: 'host',
    level: 'error',
    subject: ({ balancer }) => balancer,
    impact: 'unsure',
    title: {
      present: 'may show an expired certificate',
      past: 'may have shown an expired certificate',
    },
    advice: ({ balancer }) => [say`Start the agent of ${balancer} again, or stop its HAProxy.`],
    sentence: ({ balancer, host, until }) =>
      say`the last certificate that ${balancer} had for ${host} has expired at ${utc(until)}. Its agent does not answer, so its HAProxy may still show that certificate`,
  },
  'clock-differs': {
    topic: 'host',
    level: 'error',
    subject: ({ ahead }) => ahead,
    title: ({ behind, differenceMs }) => ({
      ...is(say`${age(differenceMs)} ahead of that of ${behind}`),
      prefix: 'The clock of',
    }),
    balancerNote: 'clocks differ',
    cause: () => 'Muster judges certificates by the earlier clock',
    advice: () => ['Compare both clocks with the real time, and set the wrong one.', 'timedatectl'],
    sentence: ({ ahead, behind, differenceMs }) =>
      say`the clock of ${ahead} is ${age(differenceMs)} ahead of that of ${behind}. Muster judges certificates by the earlier one. Set the wrong clock`,
  },
}

function nextOrder(retryInMs: number | undefined): string {
  return ifKnown`. The next order is in ${age(retryInMs)}`
}
