import type { Verdict } from './answers/index.ts'

/** Returns the headline as one line. With `users`, the half about users comes first. */
export function headlineOf({ harm, trouble, users }: Verdict): string {
  return (harm === 'users' ? `${users} ${trouble}` : `${trouble} ${users}`).trim()
}
