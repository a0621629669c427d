/** Finds the finding that explains what has happened to requests. */
import { poolsOf, titleOf } from '../findings/cases.ts'
import { type Code, DIAGNOSES } from '../findings/diagnoses/table.ts'
import { causeOf, type Finding } from '../findings/finding.ts'
import { type MergedFinding, mergeByHeadline, wordsOf } from './headline.ts'

/** One trouble, in the words of a headline. */
export interface Cause {
  readonly code: Code
  readonly present: string
  readonly past: string
  readonly detail: string
  /** Wall clock time. */
  readonly sinceMs: number
  /** One for each subject. A key stays the same while its subject has any trouble, and never comes again. */
  readonly keys: readonly string[]
  readonly finding: MergedFinding
}

/** A server that left the traffic this long before the first failed request is not its cause. */
const CAUSE_AGE_MS_MAX = 15_000
/** These troubles of a server can hurt requests again and again. */
const RECURRING: ReadonlySet<Code> = new Set([
  'errors',
  'outlier',
  'pool-silent',
  'crashed',
  'crash-loop',
  'flapping',
  'slow',
])

/** Knows since when each subject has had a trouble. */
export class Causes {
  #findings: readonly Finding[] = []
  #sinceMs = new Map<string, number>()

  /** @param findings all that hold now */
  update(atMs: number, findings: readonly Finding[]): void {
    this.#findings = findings.filter(({ severity }) => severity === 'wrong')
    const subjects = this.#findings.map(subjectOf)
    this.#sinceMs = new Map(subjects.map(subject => [subject, this.#sinceMs.get(subject) ?? atMs]))
  }

  /** Lists the troubles, the most important first. Failed requests are no trouble by themselves, but its effect. */
  all(): Cause[] {
    return this.#merge(this.#findings.filter(({ code }) => code !== 'requests-fail'))
  }

  /** True while the trouble with this key goes on. */
  holds(key: string): boolean {
    const subject = key.slice(key.indexOf(' ') + 1)
    return this.#sinceMs.has(subject) && this.#keyOf(subject) === key
  }

  /**
   * Lists the troubles that can explain the requests of each pool, the likeliest first. Pools with the same
   * trouble get the same words.
   * @param hurt maps a pool to the time since which its requests are hurt
   */
  ofPools(hurt: ReadonlyMap<string, number>): Map<string, Cause[]> {
    const explains = (finding: Finding, pool: string) => {
      const { code, about } = finding
      if (DIAGNOSES[code].isBlinding) return true
      if (!isOfServer(finding)) return (about.replicas?.pool ?? about.name) === pool
      const sinceMs = this.#sinceMs.get(subjectOf(finding)) ?? 0
      const isNew = sinceMs >= (hurt.get(pool) ?? 0) - CAUSE_AGE_MS_MAX
      return poolsOf(about).includes(pool) && (isNew || RECURRING.has(code))
    }
    const pools = [...hurt.keys()]
    const causes = this.#merge(
      this.#findings.filter(found => pools.some(pool => explains(found, pool))),
    )
    const sorted = causes.toSorted((a, b) => rankOf(a) - rankOf(b))
    const isOf = (pool: string) => (cause: Cause) =>
      cause.finding.all.some(found => explains(found, pool))
    return new Map(pools.map(pool => [pool, sorted.filter(isOf(pool))]))
  }

  /** Makes a cause of a finding that has ended before anybody looked. */
  assume(finding: Finding, atMs: number): Cause {
    const [cause] = this.#merge([finding]) as [Cause]
    return { ...cause, detail: '', sinceMs: atMs, keys: [`${atMs} ${subjectOf(finding)}`] }
  }

  #merge(findings: readonly Finding[]): Cause[] {
    return mergeByHeadline(findings).map(finding => {
      const { code, all, worstServer } = finding
      const own = all.map(subjectOf)
      const subjects = worstServer === undefined ? own : [...own, subjectOf(worstServer)]
      return {
        code,
        present: wordsOf(finding, 'present'),
        past: wordsOf(finding, 'past'),
        detail: causeOf(finding),
        sinceMs: Math.min(...own.map(subject => this.#sinceMs.get(subject) ?? 0)),
        keys: subjects
          .filter(subject => this.#sinceMs.has(subject))
          .map(subject => this.#keyOf(subject)),
        finding,
      }
    })
  }

  #keyOf(subject: string): string {
    return `${this.#sinceMs.get(subject)} ${subject}`
  }
}

/** True if both are about the same trouble, even if its words have changed. */
export function isSameTrouble(a: Cause | undefined, b: Cause | undefined): boolean {
  return a !== undefined && b !== undefined && a.keys.some(key => b.keys.includes(key))
}

/** Returns the name of the pool for the sentence about users. Empty if the cause names it, or if it is the only one. */
export function siteOf(pool: string | undefined, { finding }: Cause): string {
  const { facts } = finding.about
  const isNamed = finding.all.some(({ about }) => about.name === pool)
  return pool === undefined || isNamed || facts.pools.length < 2 ? '' : titleOf(facts, pool)
}

function rankOf({ code }: Cause): number {
  if (DIAGNOSES[code].isBlinding) return 0
  if (code === 'pool-empty') return 1
  if (code === 'errors') return 2
  return DIAGNOSES[code].isVague ? 4 : 3
}

function isOfServer({ about }: Finding): boolean {
  return (about.server ?? about.member ?? about.service) !== undefined
}

/** A server's trouble goes on under other codes: it hangs, then its host fails. */
function subjectOf(finding: Finding): string {
  const { code, about } = finding
  if (DIAGNOSES[code].isBlinding) return `${code} ${about.facts.node}`
  return isOfServer(finding) ? about.name : `${code} ${about.name}`
}
