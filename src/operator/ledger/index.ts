/**
 * Lets an application record the ID of each request that it executes, except for safe requests such as
 * GET. `muster prove` compares the IDs that it sent with this ledger, to find requests that ran twice,
 * or that got a response without having run. The ledger works with Express, Connect and `node:http`.
 */
export {
  type ExecutedLedger,
  LEDGER_PATH,
  type LedgerOptions,
  openLedger,
} from './drivers/executed-ledger.ts'
