import type { Applications } from '../../replicas/applications/index.ts'
import { Cron } from '../../replicas/cron/index.ts'
import type { NewNode } from './gossip.ts'

/**
 * Starts running the services that have a `schedule`, both at their scheduled times and on an
 * operator's request.
 */
export async function startCron(node: NewNode, applications: Applications): Promise<Cron> {
  const { config, scope, components } = node
  const schedules = await Cron.start({ ...node, applications, stateDir: config.state_dir }, scope)
  components.add({
    api: {
      'GET /internal/run-host': ({ service }) => ({ node: schedules.chooseHost(service) }),
      'POST /internal/run': ({ service, user = 'operator' }) => schedules.runNow(service, user),
      'GET /internal/run': ({ service, startMs }) => schedules.getRun(service, startMs),
    },
    alerts: () => schedules.alerts(),
    prepareToLeave: () => schedules.stop(),
    stop: () => schedules.stop(),
  })
  return schedules
}
