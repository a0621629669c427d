/**
 * The entry point of `npm run sim`, which runs clusters of the real protocol code in virtual time. See
 * docs/internals/simulation.md.
 */
import { CommanderError } from 'commander'
import { EXIT, reportCommandFailure } from '../../../src/cli/output/exit.ts'
import { runAddressTests } from './address-run.ts'
import { simProgram } from './options.ts'
import { runPlacementTests } from './placement-run.ts'
import { runSwarm } from './swarm-run.ts'
import { runTrafficStudy } from './traffic-run.ts'

const runs = {
  random: runSwarm,
  placement: runPlacementTests,
  address: runAddressTests,
  traffic: runTrafficStudy,
}

try {
  await simProgram(runs).parseAsync()
} catch (error) {
  if (error instanceof CommanderError) process.exitCode = error.exitCode === 0 ? EXIT.ok : EXIT.usage
  else reportCommandFailure(error)
}
