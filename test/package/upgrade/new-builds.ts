/** The builds that the stories upgrade to. site.sh has packaged the current code for them. */
import { readFileSync, writeFileSync } from 'node:fs'
import { FILES, sh } from '../../booted/shell.ts'

export interface NewBuild {
  /** The files of the npm package, on the operator's machine. */
  readonly directory: string
  /** The Debian package, on the hosts. */
  readonly package: string
}

export const NEW_VERSION: string = JSON.parse(readFileSync('package.json', 'utf8')).version
/** The broken agent copies the state's `format.json` here before it exits. */
export const BROKEN_MARK = '/run/broken-agent'

/**
 * Makes the agent exit as late as it can fail to start: instead of telling systemd that it is up. By
 * then it has migrated the state, and has adopted HAProxy and the services.
 */
const FAULT = `{
  const childProcess = process.getBuiltinModule('node:child_process')
  const { spawn } = childProcess.ChildProcess.prototype
  childProcess.ChildProcess.prototype.spawn = function (options) {
    if (!options.file.endsWith('systemd-notify')) return spawn.call(this, options)
    process.getBuiltinModule('node:fs').copyFileSync('/var/lib/muster/format.json', '${BROKEN_MARK}')
    console.error('muster: the agent of this build cannot start')
    process.exit(1)
  }
}
`

export async function unpackGoodBuild(): Promise<NewBuild> {
  return { directory: await unpack('good'), package: '/mnt/muster.deb' }
}

/** Returns a copy of the current build in which every command works, except for `muster agent`. */
export async function makeBrokenBuild(): Promise<NewBuild> {
  const directory = await unpack('broken')
  const main = `${directory}/dist/main.js`
  writeFileSync(main, FAULT + readFileSync(main, 'utf8'))
  await sh(`cd ${FILES}; dpkg-deb --raw-extract muster.deb broken-package
    cp ${main} broken-package/usr/lib/muster/dist
    dpkg-deb -Znone --root-owner-group --build broken-package broken.deb; rm -r broken-package`)
  return { directory, package: '/mnt/broken.deb' }
}

async function unpack(name: string): Promise<string> {
  const directory = `${FILES}/${name}`
  await sh(`mkdir -p ${directory}
    tar -xzf ${FILES}/muster-${NEW_VERSION}.tgz -C ${directory} --strip-components=1`)
  return directory
}
