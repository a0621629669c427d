/** The types of the alerts that other modules raise. */
import {
  type Advice,
  age,
  type AlertType,
  type AlertTypes,
  DOCTOR,
  has,
  is,
  NO_ANSWER,
  ofPool,
  say,
  shell,
  type Title,
  UNWRITABLE_DISK,
  utc,
} from '../../../base/index.ts'
import {
  type CertificateMessage,
  type AdmissionRefusal,
  toSentence,
  type Warning,
} from '../../../messages/index.ts'

type Row<Fields> = Omit<AlertType<Fields>, 'sentence'>
type Rows = { readonly [Code in Warning['code']]: Row<Warning & { code: Code; node: string }> }

/** The balancer works, but only at its own addresses. */
const CANNOT_HOLD = {
  topic: 'host',
  level: 'error',
  title: { present: 'cannot hold a shared address', past: 'could not hold a shared address' },
  balancerNote: 'cannot hold address',
  advice: ({ node }: { readonly node: string }): Advice => [
    say`Do that on ${node}, then look again.`,
    DOCTOR,
  ],
} as const

const INVALID_CONFIGURATION = {
  topic: 'host',
  level: 'error',
  title: { prefix: 'The new configuration of', present: 'is invalid', past: 'was invalid' },
  balancerNote: 'invalid configuration',
  advice: ({ node }: { readonly node: string }): Advice => [
    say`Correct the file on ${node}, then test it.`,
    'muster plan',
  ],
} as const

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
  balancerNote: 'certificate trouble',
  cause: ({ name, until, also }: CertificateMessage) =>
    also?.code === 'certificate-own' ? say`The end date of ${name} is ${utc(until)}` : undefined,
  advice: ({ node, also }: CertificateMessage & { readonly node: string }): Advice | undefined =>
    also?.code === 'certificate-own'
      ? [say`Renew the file on ${node}, then load it.`, 'muster apply']
      : undefined,
} as const

const REFUSAL = {
  topic: 'container',
  level: 'error',
  subject: (refusal: AdmissionRefusal) => ('route' in refusal ? refusal.route : refusal.server),
  title: is('refused by the balancer'),
} as const

const OF_POOL = { topic: 'pool', subject: ({ pool }: { readonly pool: string }) => pool } as const

const NOT_SCALED = { ...OF_POOL, level: 'error', title: ofPool(is('not scaled')) } as const

const OF_SERVICE = {
  topic: 'service',
  subject: ({ service }: { readonly service: string }) => service,
} as const

/** Services and requests never wait for a sink, so its alerts are no errors. */
const SINK = {
  topic: 'host',
  level: 'warning',
  subject: ({ sink }: { readonly sink: string }) => sink,
} as const

const ROWS: Rows = {
  'name-clash': {
    topic: 'host',
    level: 'error',
    subject: ({ name }) => name,
    title: has('the name of another host'),
  },
  'name-claimed': {
    topic: 'member',
    level: 'error',
    subject: ({ name }) => name,
    title: has('the name of another host'),
  },
  'key-mismatch': {
    topic: 'member',
    level: 'error',
    subject: ({ member, ip }) => member ?? ip,
    title: has('another ring key'),
  },
  'stranger-packets': { topic: 'member', level: 'notice', subject: ({ ip }) => ip },
  'serf-silent': {
    topic: 'host',
    level: 'error',
    title: { ...NO_ANSWER, prefix: 'The Serf agent of' },
  },
  'address-gone': { topic: 'host', level: 'error', title: has('lost its address') },
  'next-ring-key': { topic: 'host', level: 'error' },
  'next-balancer-key': { topic: 'host', level: 'error' },
  'rpc-open': { topic: 'host', level: 'warning' },
  'no-ring-key': { topic: 'host', level: 'warning' },
  'vip-two-active': {
    topic: 'host',
    // Afterwards, `status` still names both for some minutes.
    level: ({ agoMs }) => (agoMs > 0 ? 'notice' : 'error'),
    subject: ({ ip }) => ip,
    impact: 'two-active',
    title: has('more than one active balancer'),
    cause: ({ ip, active }) => say`${active} hold ${ip} at the same time`,
    // IPv6 has no ARP.
    advice: ({ ip }) => [
      'See which machines answer for it, from another host.',
      ip.includes(':') ? DOCTOR : shell`arping -c 2 ${ip}`,
    ],
  },
  'vip-none-active': {
    topic: 'host',
    level: 'error',
    subject: ({ ip }) => ip,
    impact: 'none-active',
    title: has('no active balancer'),
    cause: ({ ip }) => say`No balancer holds ${ip}`,
    advice: () => ['See what keeps each balancer from it, on that host.', DOCTOR],
  },
  'vip-vrrp-blocked': {
    topic: 'member',
    level: 'error',
    subject: ({ balancer }) => balancer,
    title: { present: ['gets no VRRP packets', 'get no VRRP packets'], past: 'got no VRRP packets' },
  },
  'vip-balancer-silent': {
    topic: 'member',
    level: 'error',
    subject: ({ balancer }) => balancer,
    impact: 'unsure',
    title: NO_ANSWER,
  },
  'vip-move-breaks': { topic: 'host', level: 'warning', subject: ({ balancer }) => balancer },
  'vip-removed': { topic: 'host', level: 'warning' },
  'vip-taken': { ...CANNOT_HOLD },
  'vip-no-interface': { ...CANNOT_HOLD },
  'vip-program-missing': { ...CANNOT_HOLD },
  'vip-no-rights': { ...CANNOT_HOLD },
  'vip-router-id-taken': { ...CANNOT_HOLD },
  'vip-keepalived-fails': {
    ...CANNOT_HOLD,
    title: { prefix: 'keepalived on', present: 'has failed', past: 'had failed' },
    balancerNote: 'keepalived failed',
    advice: ({ node, hasLog }) =>
      hasLog
        ? [say`Read its log on ${node}.`, 'muster logs keepalived']
        : [say`Remove the cause on ${node}, then look again.`, DOCTOR],
  },
  'failover-hook-fails': {
    topic: 'host',
    level: 'error',
    title: { prefix: 'The failover hook of', present: 'fails', past: 'failed' },
  },
  template: { ...INVALID_CONFIGURATION },
  'config-refused': { ...INVALID_CONFIGURATION },
  'config-invalid': { ...INVALID_CONFIGURATION },
  'balancer-problem': { topic: 'server', level: 'error' },
  disk: {
    ...UNWRITABLE_DISK,
    cause: ({ node, message }) => say`${node} cannot write files: ${message}`,
    advice: ({ node }) => [say`Free some space on the disk of ${node}.`],
  },
  'disk-full': {
    ...UNWRITABLE_DISK,
    cause: ({ node }) => say`The disk of ${node} is full`,
    advice: ({ node }) => [say`Free some space on the disk of ${node}.`],
  },
  'rolled-back': { topic: 'host', level: 'warning' },
  // Balancers without a shared address may serve different sites.
  'settings-differ': { topic: 'server', level: ({ isSharing }) => (isSharing ? 'error' : 'intended') },
  'stick-tables-unshared': { topic: 'member', level: 'error' },
  'template-server-down': {
    topic: 'server',
    level: 'error',
    subject: ({ server }) => server,
    title: is('down'),
    advice: () => ['Start it, or take its line out of the template.'],
  },
  'certificate-valid': { ...CERTIFICATE, level: 'ok' },
  'certificate-missing': { ...CERTIFICATE, impact: 'no-certificate' },
  'certificate-not-renewed': { ...CERTIFICATE },
  'certificate-expires': { ...CERTIFICATE },
  'certificate-expired': { ...CERTIFICATE, impact: 'expired' },
  'certificate-unused': { ...CERTIFICATE },
  'certificates-without-key': { topic: 'host', level: 'error' },
  'certificates-not-kept': { topic: 'host', level: 'error' },
  'certificates-unshared': { topic: 'member', level: 'error' },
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
  },
  'stop-waits': {
    ...OF_SERVICE,
    level: 'error',
    title: { present: 'cannot stop yet', past: 'could not stop' },
  },
  'turn-waits': { ...OF_SERVICE, level: 'warning' },
  'stop-killed': { ...OF_SERVICE, level: 'notice' },
  'change-waits': { topic: 'service', level: 'error', subject: ({ outdated }) => outdated.join(', ') },
  'register-fails': { ...OF_SERVICE, level: 'error', title: is('not registered') },
  'host-not-listed': { ...REFUSAL },
  'host-closed': { ...REFUSAL },
  'route-taken': { ...REFUSAL },
  'route-refused': { ...REFUSAL },
  'pool-closed': { ...REFUSAL },
  'pool-without-ring': { ...REFUSAL },
  'member-is-listed': { ...REFUSAL },
  'server-is-frontend': { ...REFUSAL },
  'member-unconfirmed': { ...REFUSAL },
  'container-labels': { topic: 'container', level: 'notice', subject: ({ container }) => container },
  'routes-without-key': { topic: 'container', level: 'notice' },
  'containers-untold': { topic: 'container', level: 'notice', subject: ({ host }) => host },
  'labels-unused': { topic: 'container', level: 'notice', subject: ({ host }) => host },
  'cannot-ask': {
    topic: 'member',
    level: 'error',
    title: { present: 'cannot ask another agent', past: 'could not ask another agent' },
  },
  'containers-unseen': { topic: 'container', level: 'error' },
  'weights-need-load': { ...OF_POOL, level: 'notice' },
  'list-unknown': {
    ...OF_POOL,
    level: 'error',
    title: ofPool(has('no usable list of servers')),
    cause: ({ list, problem }) => say`Muster cannot use ${list}: ${problem}`,
  },
  'list-shrunk': { ...OF_POOL, level: 'error', title: ofPool(has('too few servers in its list')) },
  'list-refused': { ...OF_POOL, level: 'error', title: ofPool(has('unusable entries')) },
  'list-ignored': { ...OF_POOL, level: 'intended' },
  'scale-conflict': { ...OF_POOL, level: 'notice' },
  'cannot-hold': { ...OF_POOL, level: 'notice' },
  'scale-command-failed': { ...NOT_SCALED },
  'scale-servers-missing': { ...NOT_SCALED, title: ofPool(has('too few servers')) },
  'scale-engine-fails': { ...NOT_SCALED },
  'scale-engine-taken': { ...NOT_SCALED },
  'scale-engine-undone': { ...NOT_SCALED },
  'scale-engine-missing': { ...NOT_SCALED, title: ofPool(has('too few servers')) },
  'scale-engine-waits': { ...OF_POOL, level: 'intended' },
  'sink-fails': { ...SINK },
  'sink-behind': { ...SINK },
  'sink-lost': { ...SINK },
  'sink-rejects': { ...SINK },
}

export const RAISED_ALERTS = Object.fromEntries(
  Object.entries(ROWS).map(([code, row]) => [code, { ...row, sentence: toSentence }]),
) as unknown as AlertTypes<Warning>
