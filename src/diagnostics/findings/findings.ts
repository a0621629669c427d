/**
 * Turns facts into findings: problems, states that an operator wanted, and good states. `why`,
 * `doctor` and the warnings of `status` show them. The most important one comes first.
 */
import {
  isAddressProblem,
  isCertificateMessage,
  isAdmissionRefusal,
  type Warning,
} from '../../messages/index.ts'
import { NO_SITE_POOL } from '../../pool/index.ts'
import { findReplicas, type Replicas } from '../../scaling/index.ts'
import { addressesIn, problemsOf, subjectOfProblem } from './addresses.ts'
import { type Case, isOff, makeCases, poolsOf, unreadyPool } from './cases.ts'
import { DIAGNOSES } from './diagnoses/table.ts'
import type { Facts, PoolFacts } from './facts.ts'
import { type Finding, makeFinding, sentenceOf } from './finding.ts'
import {
  isHaproxyDown,
  isServing,
  LIST_RULES,
  NODE_MINOR_RULES,
  NODE_RULES,
  POOL_RULES,
  REPLICA_RULES,
  type Rule,
  RULES,
} from './rules.ts'

/** @returns the most important finding first. Empty if nothing matches the search term */
export function findingsOf(facts: Facts): Finding[] {
  const { searchTerm, isAboutService } = facts
  // Among equally severe findings, those about servers in traffic come last.
  const cases = makeCases(facts).toSorted((a, b) => Number(isServing(a)) - Number(isServing(b)))
  const poolFindings = facts.pools.map(pool => poolFinding(facts, pool, cases))
  if (searchTerm === undefined || isAboutNode(facts)) return nodeFindings(facts, poolFindings, cases)
  // If a service of this host and a pool have the same name, the user means the service.
  const replicas = isAboutService ? undefined : findReplicas(facts.scaled, searchTerm)
  const pool = replicas?.pool ?? searchTerm
  const matching = isAboutService ? [] : poolFindings.filter(({ about }) => about.name === pool)
  const ofCases = cases.map(caseFindings)
  const findings = [
    ...matching,
    ...worstFirst([...routeFindings(facts, poolFindings, ofCases), ...ofCases]),
    ...listFindings(facts),
    ...templateFindings(facts),
  ]
  return withoutDuplicates(
    replicas === undefined ? withAddresses(findings, facts) : withReplicas(findings, facts, replicas),
  )
}

/** Finds the pools of a host name. A container that is refused says more than that the name has no site. */
function routeFindings(
  facts: Facts,
  poolFindings: readonly Finding[],
  ofCases: readonly Finding[][],
): Finding[][] {
  const routes = facts.routes ?? []
  const ofPools = poolFindings.filter(({ about }) => routes.some(({ pool }) => pool === about.name))
  const hasRefusal = ofCases.flat().some(({ about }) => about.site?.isBlocked)
  const unserved = routes.filter(({ pool }) => pool === NO_SITE_POOL && !hasRefusal)
  const severity = ofPools.length > 0 ? 'ok' : 'wished' // it is usual that a site has only some paths
  return [
    ...ofPools,
    ...unserved.map(
      ({ route }): Finding => ({ ...makeFinding('no-site', { facts, name: route }), severity }),
    ),
  ].map(finding => [finding])
}

/** Lists the pools that are empty on purpose, or wait for the replica that a request has woken. */
export function sleepingPools(facts: Facts): string[] {
  const empty = facts.scaled.length === 0 ? [] : facts.pools.filter(({ ready }) => ready === 0)
  const findings = empty.map(pool => poolFinding(facts, pool, makeCases(facts)))
  const asleep = findings.filter(({ code }) => code === 'pool-asleep').map(({ about }) => about.name)
  return [...asleep, ...(facts.unusedPools ?? [])]
}

/** Finds the problems of a service or pool with `scale`. */
export function replicaFindings(facts: Facts, replicas: Replicas): Finding[] {
  return applyRules(REPLICA_RULES, { facts, name: replicas.name, replicas })
}

/** The number and its reason come first, unless something is wrong. That sentence names a number set by hand. */
function withReplicas(findings: readonly Finding[], facts: Facts, replicas: Replicas): Finding[] {
  const all = [
    ...replicaFindings(facts, replicas).filter(({ code }) => code !== 'set-by-hand'),
    ...findings,
  ]
  const worst = all.filter(({ severity }) => severity === 'wrong').slice(0, 1)
  return [...worst, makeFinding('replicas', { facts, name: replicas.name, replicas }), ...all]
}

/** Adds the shared addresses that the question is about, and their problems. */
function withAddresses(findings: readonly Finding[], facts: Facts): readonly Finding[] {
  const addresses = addressesIn(facts)
  if (addresses.length === 0) return findings
  const problems = addresses
    .flatMap(address => problemsOf(address, facts))
    .map(warning => [
      makeFinding(warning.code, { facts, name: nameIn(warning) ?? facts.node, warning }),
    ])
  const states = addresses.map(address =>
    makeFinding('shared-address', { facts, name: address.ip, address }),
  )
  const others = findings.filter(({ code }) => code !== 'balancer') // it only says that the member is one
  return [...worstFirst([others, ...problems]), ...states]
}

/** Finds the problems with the lists of the pools that the question is about. */
function listFindings(facts: Facts): Finding[] {
  const pools = new Set([facts.searchTerm, ...facts.servers.map(({ pool }) => pool)])
  return facts.cluster.warnings.flatMap(warning =>
    'list' in warning && pools.has(warning.pool)
      ? applyRules(LIST_RULES, { facts, name: warning.pool, warning })
      : [],
  )
}

/** Finds the servers of the template that are down, by their names, addresses or pools. */
function templateFindings(facts: Facts): Finding[] {
  return facts.cluster.warnings.flatMap(warning =>
    warning.code === 'template-server-down' &&
    [warning.server, warning.address, warning.pool].includes(facts.searchTerm ?? '')
      ? makeFinding(warning.code, { facts, name: warning.server, warning })
      : [],
  )
}

/** Finds servers that their pools lack, because the service is not ready. */
export function missingServers(cases: readonly Case[]): Case[] {
  return cases
    .filter(about => about.server === undefined)
    .filter(
      about =>
        about.site !== undefined || about.service !== undefined || unreadyPool(about) !== undefined,
    )
    .filter(about => about.site?.reason !== undefined || caseFindings(about)[0]?.severity === 'wrong')
}

/** A good state is reported only if it is the first finding. */
export function caseFindings(about: Case): Finding[] {
  const found = applyRules(RULES, about)
  // People drain a server to work on it. So it may crash, stop or be switched off, unless they ask for it.
  const isDrained =
    found[0]?.code === 'drained' &&
    about.server?.state !== 'ready' &&
    about.facts.searchTerm === undefined
  const findings = isDrained ? found.map(asWished) : found
  // One finding stands for all replicas of a lost host.
  if (findings[0]?.code === 'host-lost')
    return [makeFinding('host-lost', { ...about, name: about.member?.name ?? about.name })]
  return findings.filter(({ severity }, index) => index === 0 || severity !== 'ok')
}

function asWished(finding: Finding): Finding {
  return finding.severity === 'wrong' ? { ...finding, severity: 'wished' } : finding
}

function applyRules(rules: readonly Rule[], about: Case): Finding[] {
  const findings: Finding[] = []
  for (const [codeOrFunction, condition] of rules) {
    if (!condition(about)) continue
    const code = typeof codeOrFunction === 'function' ? codeOrFunction(about) : codeOrFunction
    if (code !== undefined) findings.push(makeFinding(code, about))
  }
  return findings
}

/** `haproxy` means this node. The node's name means its services if it has any, else the node. */
function isAboutNode({ searchTerm, node, balancer, services, servers }: Facts): boolean {
  if (searchTerm === 'haproxy' && balancer !== undefined) return true
  return searchTerm === node && services.every(({ name }) => name === 'haproxy') && servers.length === 0
}

function nodeFindings(
  facts: Facts,
  poolFindings: readonly Finding[],
  cases: readonly Case[],
): Finding[] {
  const detection = facts.balancer?.detections.find(report => report.detector === 'mass disappearance')
  const nodeCase: Case = { facts, name: facts.node, detection }
  // The sentence of `haproxy-down` already contains the problem.
  const problem = isHaproxyDown(nodeCase) ? undefined : facts.balancer?.problem
  const warningCases = [...(problem === undefined ? [] : [problem]), ...facts.cluster.warnings].map(
    (warning): Case => ({ facts, name: nameIn(warning) ?? facts.node, warning }),
  )
  const applyEach = (rules: readonly Rule[]) =>
    rules.map(rule => {
      const findingsAboutNode = applyRules([rule], nodeCase)
      if (findingsAboutNode.length > 0) return findingsAboutNode
      return warningCases.flatMap(warningCase => applyRules([rule], warningCase))
    })
  const groups = [
    ...applyEach(NODE_RULES),
    ...facts.scaled.flatMap(replicas => replicaFindings(facts, replicas).map(finding => [finding])),
    ...poolFindings.filter(isNotableForNode).map(finding => [finding]),
    ...cases.map(about => causesOf(caseFindings(about).filter(isNotableForNode))),
    ...applyEach(NODE_MINOR_RULES),
    warningCases.filter(about => !hasRule(about, cases)).map(about => makeFinding('warning', about)),
  ]
  const findings = withoutDuplicates(worstFirst(groups))
  if (findings.some(isNotable)) return findings
  return [makeFinding('well', nodeCase), ...findings] // the others are only advice
}

/** A warning without a rule must not get lost. @param cases the cases about servers and services */
function hasRule(about: Case, cases: readonly Case[]): boolean {
  const countFor = (subject: Case) => applyRules([...NODE_RULES, ...NODE_MINOR_RULES], subject).length
  const isFoundForNode = countFor(about) > countFor({ ...about, warning: undefined })
  return isFoundForNode || cases.some(({ warning }) => warning === about.warning)
}

/** Keeps the first finding of each severity. The others are mostly symptoms of it. */
function causesOf(findings: readonly Finding[]): Finding[] {
  return findings.filter(
    (finding, index) => findings.findIndex(({ severity }) => severity === finding.severity) === index,
  )
}

/** False for advice, and for good states without a recent event. */
function isNotable({ code, severity }: Finding): boolean {
  return severity !== 'ok' || DIAGNOSES[code].isEvent === true
}

function isNotableForNode(finding: Finding): boolean {
  return isNotable(finding) && !DIAGNOSES[finding.code].isDetail
}

function nameIn(warning: Warning): string | undefined {
  if (warning.code === 'key-mismatch') return warning.member ?? warning.ip
  if (warning.code === 'stranger-packets') return warning.ip
  if (isAddressProblem(warning)) return subjectOfProblem(warning)
  if (isCertificateMessage(warning)) return warning.name
  if (isAdmissionRefusal(warning)) return 'route' in warning ? warning.route : warning.server
  if (warning.code === 'requests-fail' || warning.code === 'requests-queue' || 'requests' in warning)
    return warning.pool
  if ('list' in warning) return warning.pool
  if ('sink' in warning) return warning.sink
  if (warning.code === 'scale-conflict' || warning.code === 'cannot-hold') return warning.pool
  if (warning.code === 'other-balancer' || warning.code === 'certificate-stale') return warning.balancer
  if (warning.code === 'clock-differs') return warning.ahead
  if (warning.code === 'name-claimed') return warning.name
  if (warning.code === 'containers-untold' || warning.code === 'labels-unused') return warning.host
  if (warning.code === 'template-server-down') return warning.server
  if (warning.code === 'weights-need-load') return warning.pool
  if (warning.code === 'container-labels') return warning.container
  return warning.code === 'change-waits' ? warning.outdated.join(', ') : undefined
}

function poolFinding(facts: Facts, pool: PoolFacts, cases: readonly Case[]): Finding {
  const inPool = cases.filter(about => poolsOf(about).includes(pool.name))
  const firstFindings = inPool.map(about => caseFindings(about).slice(0, 1))
  const notWell = worstFirst(firstFindings).filter(({ severity }) => severity !== 'ok')
  // A pool is empty because of the server that has left it last.
  const [worst] =
    pool.ready === 0 ? notWell.toSorted((a, b) => outForMs(a.about) - outForMs(b.about)) : notWell
  const about: Case = {
    facts,
    name: pool.name,
    pool: { ...pool, servers: pool.servers + missingServers(inPool).length },
    worstServer: worst && { severity: worst.severity, sentence: sentenceOf(worst) },
    hasMembers: inPool.length > 0,
    warning: facts.cluster.warnings.find(warning => 'list' in warning && warning.pool === pool.name),
  }
  const finding = applyRules(POOL_RULES, about)[0] as Finding // the last rule always applies
  return { ...finding, worstServer: worst }
}

/** Returns the time since a server has left the traffic. */
function outForMs(about: Case): number {
  const { member, server, service, drain, facts } = about
  if (drain !== undefined) return facts.nowMs - Date.parse(drain.since)
  const ageMs = isOff(about) ? member?.statusAgeMs : (server?.statusAgeMs ?? service?.stateAgeMs)
  return ageMs ?? Number.MAX_SAFE_INTEGER
}

/** Sorts groups of findings by the severity of their first finding, the worst group first. */
function worstFirst(groups: readonly (readonly Finding[])[]): Finding[] {
  const ranks = ['wrong', 'wished', 'ok', 'not notable']
  const rankOf = ([first]: readonly Finding[]) =>
    ranks.indexOf(first !== undefined && isNotable(first) ? first.severity : 'not notable')
  return groups.toSorted((a, b) => rankOf(a) - rankOf(b)).flat()
}

/** Keeps one of equal findings. Two agents, or two rules, can find the same. */
function withoutDuplicates(findings: readonly Finding[]): Finding[] {
  const unique = new Map<string, Finding>()
  for (const finding of findings) {
    const { name, server, pool, site } = finding.about
    const place =
      finding.code === 'container-notes' ? [] : [server?.pool, (server ?? pool)?.balancer, site?.routes]
    const key = JSON.stringify([finding.code, name, site?.container.host, ...place])
    if (!unique.has(key)) unique.set(key, finding)
  }
  return [...unique.values()]
}
