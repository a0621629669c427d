/** Connects the `acme` module to the cluster. */
import { CertificateFiles, Certificates, type HaproxyTexts } from '../../balancer/acme/index.ts'
import { componentLog, type Deps, runHook, type Scope, shell } from '../../base/tools/index.ts'
import type { Balancer, BalancerSettings } from '../../balancer/haproxy/index.ts'
import type { EventLog } from '../../base/event-log/index.ts'
import type { Serf } from '../../gossip/serf/index.ts'
import type { Supervisor } from '../../host/supervisor/index.ts'
import type { AgentConfig } from '../../config/index.ts'
import { type Handlers, NotFoundError } from '../../cluster/api/index.ts'
import { tryJoinDuringStartup } from '../../cluster/node/index.ts'
import { listOtherBalancers } from '../../cluster/tags/index.ts'
import type { PeerRequests } from '../../cluster/peers/index.ts'

interface CertificatesDeps extends Deps {
  readonly serf: Serf
  readonly eventLog: Pick<EventLog, 'append'>
  readonly peers: PeerRequests
}

const RESPONSE_MS_MAX = 5_000
/**
 * The time limit for an ACME hook. The limit is generous, because a DNS hook waits until its record has
 * reached all name servers.
 */
const HOOK_MS_MAX = 600_000

/** Returns the domains for which Muster obtains certificates. */
export function listAcmeDomains({ frontends }: Pick<BalancerSettings, 'frontends'>): string[] {
  return [...new Set(Object.values(frontends).flatMap(({ tls }) => tls?.hosts ?? []))]
}

/**
 * Creates the certificate files that HAProxy needs in order to start. A new load balancer first joins
 * the cluster and copies the certificates from the other load balancers. No certificate is ordered
 * until `Certificates.run` is called.
 * @throws the file system's error if a file can't be read.
 */
export async function startCertificates(
  config: AgentConfig,
  settings: BalancerSettings,
  deps: CertificatesDeps,
  scope: Scope,
): Promise<Certificates> {
  const { state_dir, cluster, acme } = config
  const wantsToJoin = cluster.join.length > 0
  const { serf, eventLog, peers, clock } = deps
  const canShare = peers.canAsk('POST /internal/certificates')
  const stopped = new AbortController()
  scope.defer(() => stopped.abort())
  const certificates = new Certificates(acme, {
    ...deps,
    log: componentLog(deps.log, 'acme'),
    node: serf.local().name,
    files: new CertificateFiles(state_dir),
    balancerKey: cluster.balancer_key,
    record: record =>
      eventLog.append({ kind: 'command', ...record, isRoutine: record.refusal === undefined }),
    askOthers: async known => {
      if (!canShare) return { asked: [], isJoining: false }
      const names = listOtherBalancers(serf)
      const options = { timeoutMs: RESPONSE_MS_MAX, signal: stopped.signal }
      const { responses } = await peers.askEach(
        names,
        'POST /internal/certificates',
        { body: { known } },
        options,
      )
      const ipOf = (name: string) => serf.members().find(member => member.name === name)?.ip ?? '?'
      const asked = names.map(name => ({ name, ip: ipOf(name), response: responses.get(name) }))
      return { asked, isJoining: wantsToJoin && isOnlyAliveMember(serf) }
    },
    runCommand: (command, signal) => runHook({ command, signal, timeoutMs: HOOK_MS_MAX }, clock),
  })
  let balancers = ''
  const wakeIfBalancersChange = () => {
    const before = balancers
    balancers = listOtherBalancers(serf).sort().join()
    if (balancers !== before) certificates.wake()
  }
  scope.defer(serf.onChange(wakeIfBalancersChange))
  await certificates.prepare(listAcmeDomains(settings), acme, async () => {
    if (canShare && wantsToJoin) await tryJoinDuringStartup(config, deps)
  })
  certificates.configure(listAcmeDomains(settings), acme)
  return certificates
}

/** Orders and renews certificates in the background, and loads them into HAProxy. */
export function startCertificateRenewal(
  certificates: Certificates,
  { balancer, supervisor }: { readonly balancer: Balancer; readonly supervisor: Supervisor },
  scope: Scope,
): void {
  const author = { actor: 'acme', causes: [{ what: 'certificates' }] }
  const updateHaproxy = async (texts: HaproxyTexts) => {
    if (await balancer.setCertificates(texts, author)) return
    await balancer.reload(author)
    if (!(await balancer.setCertificates(texts, author)))
      throw new Error('they cannot be written to disk')
  }
  // Check the certificates whenever HAProxy restarts, because it loads them from files that may be
  // missing or out of date.
  scope.defer(supervisor.onChange(({ owner }) => owner === 'balancer' && certificates.wake()))
  scope.run(signal => certificates.run(updateHaproxy, signal))
}

/** Returns the handler for `muster renew`. */
export function createRenewHandler(
  certificates: Certificates,
  { eventLog, serf }: Pick<CertificatesDeps, 'eventLog' | 'serf'>,
): Pick<Handlers, 'POST /internal/renew'> {
  return {
    'POST /internal/renew': ({ domain, user }) => {
      if (!certificates.requestRenewal(domain))
        throw new NotFoundError(
          `${serf.local().name} does not manage a certificate for ${domain}, so nothing was ordered. To list its certificates, run muster status on that host`,
        )
      eventLog.append({
        kind: 'command',
        actor: user,
        command: shell`renew ${domain}`,
        outcome: 'done',
      })
      return {}
    },
  }
}

function isOnlyAliveMember(serf: Serf): boolean {
  return serf.members().filter(({ status }) => status === 'alive').length < 2
}
