/** The terms that `scale-app.ts` shares with the prover. An import of that file would start the server. */

/** The requests that one replica can work on at once. */
export const WORKERS = 4
/** Begins a ledger line with the id of a request that a hung replica holds. */
export const HELD = 'held '
/** The name of a hung replica in the process table. */
export const HUNG_TITLE = 'hung-replica'
