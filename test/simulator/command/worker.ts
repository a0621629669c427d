/**
 * A worker process of `ProcessPool`. It runs jobs and sends back results until the parent disconnects.
 */
import { type Job, perform } from './jobs.ts'

const parent = process.ppid

process.on('SIGINT', () => undefined) // on Ctrl-C, the parent kills this process and prints a summary
process.on('message', job => {
  const result = perform(job as Job, () => {
    if (process.ppid !== parent) process.exit() // the parent exited; `disconnect` would take minutes
  })
  process.send?.(result)
})
