import { askForChecks } from '../../operator/diagnostics/checks.ts'
import { socketOf } from '../options/api-options.ts'
import type { CommandSpec } from '../options/command-spec.ts'
import { printChecks } from '../output/checks-text.ts'

export const command: CommandSpec = {
  options: [],
  notes:
    "In an application's folder, it asks each balancer, tries their public ports, and requests each domain from this computer.",
  examples: ['muster doctor'],
  connection: 'api',
  remote: {
    runHere: async (application, options) =>
      (await import('../client/outside.ts')).showChecks(application, options),
  },
  run: async options => printChecks(await askForChecks(socketOf(options)), options),
}
