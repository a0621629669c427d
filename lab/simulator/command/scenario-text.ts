import type { Cost, Scenario } from '../index.ts'
import { formatTable } from '../../../src/cli/output/table.ts'
import { shortest } from './plot.ts'
import type { Summary } from './summary.ts'

/** Formats the results of a scenario: its settings, and tables of figures. */
export function scenarioText(scenario: Scenario, seeds: readonly number[], summary: Summary): string {
  const { falsePositives, agreedAtMs, agreedRuns, runs, moments } = summary
  const agreed =
    agreedAtMs === undefined ? 'never' : `${shown(agreedAtMs)}, in ${agreedRuns} of ${runs} runs`
  const end = moments.at(-1)
  const figures = formatTable([
    ['all agreed for the first time', agreed],
    ['views right at the end', `${((end?.agreement ?? 1) * 100).toFixed(2)} %`],
    [
      'false positives per run',
      `${shortest(falsePositives.mean)}, ${shortest(falsePositives.byHealthyMean)} of them by healthy members`,
    ],
    ['cost per member', costText(summary.cost)],
  ])
  const parts = [`${described(scenario)}; ${seedsText(seeds)}`, figures]
  if (summary.news.length > 0) parts.push(newsTable(summary))
  return parts.join('\n\n')
}

function costText({ packets, packetBytes, streams, streamBytes }: Cost): string {
  const perStream = `${shortest(streams)} streams/s, ${shortest(streamBytes)} B/s`
  return `${shortest(packets)} packets/s, ${shortest(packetBytes)} B/s; ${perStream}`
}

function newsTable({ news }: Summary): string {
  const head = ['news', 'count', 'to all', 'first', 'half', 'last', 'last (99 %)']
  const rows = news.map(({ kind, count, complete, firstMs, halfMs, lastMs, lastMs99 }) => [
    kind,
    String(count),
    String(complete),
    ...[firstMs, halfMs, lastMs, lastMs99].map(shown),
  ])
  return formatTable([head, ...rows])
}

function described({ members, core, durationMs, formed }: Scenario): string {
  const start = formed ? 'formed at the start' : 'joining at the start'
  return `${members} members (${core}), ${start}, ${durationMs / 1000} s of virtual time`
}

/** The seeds as text: `seeds 1 to 5` or `seed 1`. */
export function seedsText(seeds: readonly number[]): string {
  const [first] = seeds
  return seeds.length === 1 ? `seed ${first}` : `seeds ${first} to ${seeds.at(-1)}`
}

/** Formats a time in milliseconds, or in seconds from two seconds on. */
export function shown(ms: number | undefined): string {
  if (ms === undefined) return '–'
  return ms < 2000 ? `${Math.round(ms)} ms` : `${(ms / 1000).toFixed(1)} s`
}
