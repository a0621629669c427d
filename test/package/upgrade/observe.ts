/** Reads the state of a host with stock tools, so that the result doesn't depend on Muster's readers. */
import assert from 'node:assert/strict'
import type { Host } from '../../booted/host.ts'
import type { Application } from '../backups/site.ts'

export const APPS = '/var/lib/muster/apps'

export interface ResticSnapshot {
  readonly id: string
  /** For a copy, the ID of the snapshot that it was made from. */
  readonly original?: string
}

/** Describes the installed Muster: its version, its files and the package's record in dpkg. */
export async function describeInstallation(host: Host) {
  assert.equal(await host.sh('dpkg --audit'), '', `dpkg on ${host.name} is INCONSISTENT`)
  return {
    version: await host.sh('muster --version'),
    package: await host.sh(`dpkg-query -W -f '\${Version} \${Status}' muster`),
    files: await host.sh('find /usr/lib/muster -type f -exec cksum {} + | sort | cksum'),
  }
}

/** Describes everything that must stay the same on a host that an upgrade doesn't touch. */
export async function describeUntouched(host: Host) {
  return {
    ...(await describeInstallation(host)),
    lastChange: await host.sh(`find /usr/lib/muster -printf '%C@ %p\\n' | sort -n | tail -n 1`),
    agent: await host.sh('systemctl show -P MainPID muster'),
  }
}

/** Lists the master processes of HAProxy and keepalived, and the applications' processes and containers. */
export async function describeProcesses(host: Host, applications: readonly Application[]) {
  const users = applications.map(({ name }) => `muster-${name}`).join()
  const filters = applications.map(({ name }) => `--filter name=${name}_`).join(' ')
  return {
    haproxy: await host.sh('pgrep --oldest --exact haproxy'),
    keepalived: await host.sh('pgrep --oldest --exact keepalived'),
    services: await host.sh(`pgrep --list-full --uid ${users} --full 'orders[.]py|app[.]cjs'`),
    containers: await host.sh(
      `docker ps -q ${filters} | xargs -r docker inspect -f '{{.Name}} {{.Id}} {{.State.Pid}}' | sort`,
    ),
  }
}

/** Lists every file that the version of format 0 has set aside, with its owner and its checksum. */
export function describeSetAside(host: Host): Promise<string> {
  return host.sh(`find ${APPS}/*/aside -type f -printf '%u %m ' -exec cksum {} ';' | sort`)
}

/** Lists the snapshots in the application's repository on a host, oldest first. */
export async function listSnapshots(host: Host, application: Application): Promise<ResticSnapshot[]> {
  return JSON.parse(await restic(host, application, 'snapshots --json')) ?? []
}

export async function latestSnapshot(host: Host, application: Application): Promise<ResticSnapshot> {
  const snapshot = (await listSnapshots(host, application)).at(-1)
  assert(snapshot, `${host.name} has NO snapshot of ${application.name}`)
  return snapshot
}

export function restic(host: Host, { name }: Application, command: string): Promise<string> {
  const options = '--quiet --no-cache --no-lock --repo restic --password-file password'
  return host.sh(`cd ${APPS}/${name}/backups; restic ${options} ${command}`)
}
