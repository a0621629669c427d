import { type Job, perform, type Results, type Kind, type Step } from './jobs.ts'

/** A message from a process of the pool. */
export type Told = { readonly step: Step } | { readonly result: Results[Kind] }

/**
 * Runs in each process of the pool. Receives jobs and sends their results, until the parent
 * process disconnects.
 */
export function runWorker(): Promise<number> {
  const parent = process.ppid
  const tell = (told: Told) => void process.send?.(told)
  process.on('SIGINT', () => undefined) // Ctrl-C reaches all processes. The parent prints a summary and ends this one
  process.on('message', job => {
    const result = perform(job as Job, step => {
      if (process.ppid !== parent) process.exit() // the parent has ended; `disconnect` would come minutes later
      if (step.share > 0) tell({ step })
    })
    tell({ result })
  })
  return new Promise(resolve => process.on('disconnect', () => resolve(0)))
}
