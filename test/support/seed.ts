/** Gives all property tests the same inputs in every run. To try other inputs, set `SEED` to a number. */
import * as fc from 'fast-check'

fc.configureGlobal({ seed: Number(process.env['SEED'] ?? 1) })
