/** A process of the pool. It receives jobs and sends their results, until the parent disconnects. */
import { type Job, perform } from './jobs.ts'

const parent = process.ppid

process.on('SIGINT', () => undefined) // Ctrl-C reaches all processes. The parent prints a summary and ends this one
process.on('message', job => {
  const result = perform(job as Job, () => {
    if (process.ppid !== parent) process.exit() // the parent has ended; `disconnect` would come minutes later
  })
  process.send?.(result)
})
