/** The operator's machine, with a copy of Muster and a directory for each application. */
import { appendFileSync, mkdirSync, writeFileSync } from 'node:fs'
import { FILES, run, sh } from './shell.ts'

const HOME = `${FILES}/laptop`

export async function setUpLaptop(): Promise<void> {
  await sh(`mkdir -p ${HOME}/muster/bin; cp -r bin dist packaging examples package.json "$SITE_NODE" ${HOME}/muster
    ssh-keygen -q -t ed25519 -N '' -f ${FILES}/key`)
  // `ssh` ignores HOME, and looks for its configuration in the user's real home directory.
  const options = `-F none -i ${FILES}/key -o UserKnownHostsFile=${HOME}/known_hosts -o StrictHostKeyChecking=accept-new -o LogLevel=ERROR`
  mkdirSync(`${HOME}/bin`)
  writeFileSync(`${HOME}/bin/ssh`, `#!/bin/sh\nexec /usr/bin/ssh ${options} "$@"\n`, { mode: 0o755 })
}

/**
 * Replaces the operator's copy of Muster with the build in a directory. An archive of Node in that
 * directory goes into the operator's cache, from which a deploy installs it on the hosts.
 */
export async function installMuster(directory: string): Promise<void> {
  const files = 'bin dist packaging examples package.json'
  await sh(`cd ${HOME}/muster; rm -r ${files}
    cd ${directory}; cp -r ${files} ${HOME}/muster
    find . -maxdepth 1 -name 'node-linux-*.tgz' -exec cp -t ${HOME}/muster {} +`)
}

export function folderOf(application: string): string {
  return `${HOME}/${application}`
}

/** Lets `ssh` accept a reinstalled host. */
export async function forgetHostKey(ip: string): Promise<void> {
  await sh(`ssh-keygen -R ${ip} -f ${HOME}/known_hosts`)
}

export async function commit(application: string, version: string): Promise<void> {
  await sh(`cd ${HOME}/${application}; printf ${version} >version; git add .
    git -c user.name=Ada -c user.email=ada@example.org commit -qm ${version}`)
}

/**
 * Makes the operator's copy of Muster a different build, so that the next deploy upgrades the hosts.
 */
export function upgradeMuster(): void {
  appendFileSync(`${HOME}/muster/dist/main.js`, '// another build\n')
}

/** Runs `muster` in an application's directory. */
export function muster(application: string, ...args: string[]) {
  return run(...musterCommand(application, ...args))
}

export function musterCommand(application: string, ...args: string[]): string[] {
  const env = [`PATH=${HOME}/bin:${process.env['PATH']}`, `XDG_CACHE_HOME=${HOME}`]
  return ['env', '-C', `${HOME}/${application}`, ...env, `${HOME}/muster/bin/muster`, ...args]
}
