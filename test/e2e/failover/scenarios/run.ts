/** `muster prove address`: three balancers share an address, while they are maintained or fail. */
import { EXIT } from '../../../../src/cli/output/exit.ts'
import { programPath } from '../../../harness/programs.ts'
import type { AddressOptions, FaultOptions } from './options.ts'
import { hasOwnNetwork, runInOwnNetwork } from '../../../harness/own-network.ts'
import { proveFaults } from './fault-series.ts'
import { proveMaintenance } from './maintenance.ts'

const INTERRUPTED = 130
/** The Debian package of each program. */
const PACKAGES = { keepalived: 'keepalived', nft: 'nftables', ss: 'iproute2', arping: 'iputils-arping' }

/** Starts the hosts, disturbs them, and prints the results. @returns the exit code */
export async function runAddress(
  options: AddressOptions | FaultOptions,
  signal: AbortSignal,
): Promise<number> {
  if (!hasOwnNetwork()) {
    checkPrograms('faults' in options)
    return await runInOwnNetwork(false, signal)
  }
  try {
    const hasPassed = await ('faults' in options
      ? proveFaults(options, signal)
      : proveMaintenance(options, signal))
    if (!signal.aborted) return hasPassed ? EXIT.ok : EXIT.failed
  } catch (failure) {
    if (!signal.aborted) throw failure
  }
  return INTERRUPTED
}

function checkPrograms(needsArping: boolean): void {
  for (const [program, name] of Object.entries(PACKAGES))
    try {
      if (needsArping || program !== 'arping') programPath(program)
    } catch (cause) {
      throw new Error(`this scenario needs the program ${program}: apt-get install ${name}`, { cause })
    }
}
