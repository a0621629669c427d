import type { FindingReport } from './answers/index.ts'

/** True for problems, and for some other findings that operators should know. */
export function isWarning({ code, severity }: Pick<FindingReport, 'code' | 'severity'>): boolean {
  return (
    severity === 'wrong' || ['rolled-back', 'missing-setting', 'rpc-open', 'no-ring-key'].includes(code)
  )
}
