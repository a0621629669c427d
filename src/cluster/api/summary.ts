import type { Summary } from './responses/index.ts'

/** Returns the summary as one line. In an outage, the impact on users comes before the title. */
export function summaryLine({ status, title, impact }: Summary): string {
  return (status === 'outage' ? `${impact} ${title}` : `${title} ${impact}`).trim()
}
