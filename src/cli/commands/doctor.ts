import { fetchDoctorChecks } from '../../operator/diagnostics/checks.ts'
import { resolveSocketPath } from '../options/api-options.ts'
import type { CommandSpec } from '../options/command-spec.ts'
import { printChecks } from '../output/checks-text.ts'

export const command: CommandSpec = {
  options: [],
  notes:
    "In an application's directory, this command queries every load balancer. It also tests their public ports and sends a request from your machine to every domain.",
  examples: ['muster doctor'],
  connection: 'api',
  remote: {
    runHere: async (application, options) =>
      (await import('../client/application-status.ts')).showDoctorChecks(application, options),
  },
  run: async options => printChecks(await fetchDoctorChecks(resolveSocketPath(options)), options),
}
