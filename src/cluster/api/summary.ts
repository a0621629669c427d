import type { Summary } from './answers/index.ts'

/** Returns the summary as one line. With `outage`, the half about users comes first. */
export function summaryLine({ status, title, impact }: Summary): string {
  return (status === 'outage' ? `${impact} ${title}` : `${title} ${impact}`).trim()
}
