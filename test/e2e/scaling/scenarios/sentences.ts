import type { Watched } from './watch.ts'

export interface ActWatched extends Watched {
  readonly name: string
  readonly isPlanned: boolean
}

/** Says what happened in an act. @param number of replicas that the cluster must have */
export function sentenceOf(act: ActWatched, number: number): string {
  const { name, isPlanned, enoughMs, settledMs, lowest, highest, problem } = act
  const isBack = !isPlanned && enoughMs !== undefined
  const back = isBack ? `, ${number} again after ${secondsOf(enoughMs)}` : ''
  const away = listOf(act.replicasAway)
  const end =
    settledMs === undefined
      ? `Not exactly ${number}: ${problem}`
      : `Exactly ${number} after ${secondsOf(settledMs)}: ${listOf(act.replicas)}${away && `; out of reach: ${away}`}`
  return `${name}: ${lowest === highest ? 'always' : `${lowest} to`} ${highest} in traffic${back}. ${end}`
}

/** The promises that an act has broken, as sentences. */
export function objectionsTo({ name, problem, shortage }: ActWatched, number: number): string[] {
  return [
    ...(shortage === undefined ? [] : [`${name}: fewer than ${number} were in traffic; ${shortage}`]),
    ...(problem === undefined ? [] : [`${name}: it did not end with exactly ${number}: ${problem}`]),
  ]
}

function listOf(replicas: Readonly<Record<string, number>>): string {
  return Object.entries(replicas)
    .map(([host, count]) => `${count} on ${host}`)
    .join(', ')
}

function secondsOf(ms: number): string {
  return `${(ms / 1000).toFixed(1)} s`
}
