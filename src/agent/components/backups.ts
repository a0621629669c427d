import type { Applications } from '../../replicas/applications/index.ts'
import { Backups } from '../../replicas/backups/index.ts'
import type { NewNode } from './gossip.ts'

/** Starts backing up this host's volumes and pulling the snapshots of other hosts. */
export function startBackups(node: NewNode, applications: Applications): Backups {
  const { config, scope, components } = node
  const backups = new Backups(
    { ...node, applications, stateDir: config.state_dir, dockerSocket: config.docker.socket },
    scope,
  )
  components.add({
    api: {
      'GET /internal/backups': ({ application }) => backups.buildReport(application),
      'GET /internal/offsite-backups': async ({ application }) => ({
        snapshots: await backups.listOffsite(application),
      }),
      'POST /internal/backups': request => {
        backups.requestBackup(request)
        return {}
      },
      'GET /internal/backup-hosts': ({ application }) => backups.listHosts(application),
      'GET /internal/backup-file': request => backups.exchangeFiles(request.application).read(request),
      'POST /internal/backup-file': async request => {
        await backups.exchangeFiles(request.application).changeInbox(request)
        return {}
      },
    },
    alerts: () => backups.alerts(),
    prepareToLeave: () => backups.stop(),
    stop: () => backups.stop(),
  })
  return backups
}
