/**
 * ledger: lets an application record the id of each request that it executes, except safe ones
 * such as GET. `muster prove` sends requests and compares their ids with the ledger, to find
 * requests that ran twice, or were answered but did not run. The ledger works with Express,
 * Connect and `node:http`.
 */
export {
  type ExecutedLedger,
  LEDGER_PATH,
  type LedgerOptions,
  openLedger,
} from './drivers/executed-ledger.ts'
