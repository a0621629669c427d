import { placesOf, type ScaleReport } from '../../api/index.ts'

/** Returns the number with its reason, and below it the hosts. */
export function scaleText({ sentence, hosts }: ScaleReport): string {
  return hosts.length === 0 ? sentence : `${sentence}\n  ${placesOf(hosts)}`
}
