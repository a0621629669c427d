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
      'POST /internal/backups': ({ application, isPull, isVerify }) => {
        backups.requestBackup(application, isPull, isVerify)
        return {}
      },
      'GET /internal/backup-hosts': ({ application }) => backups.listHosts(application),
      'GET /internal/backup-file': request => backups.readRepositoryFilePiece(request),
    },
    alerts: () => backups.alerts(),
    prepareToLeave: () => backups.stop(),
    stop: () => backups.stop(),
  })
  return backups
}
