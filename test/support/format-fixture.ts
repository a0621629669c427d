/** Unpacks the hosts in `test/fixtures/formats`, which earlier versions of Muster really wrote. */
import { execFileSync } from 'node:child_process'
import { readdirSync, readFileSync } from 'node:fs'
import { createApplicationStorage } from '../../src/replicas/applications/index.ts'
import { Repository } from '../../src/replicas/backups/index.ts'
import type { Manifest, Rows } from '../formats/generate/manifest.ts'
import { folderWith } from './folder-with.ts'

const FIXTURES = `${import.meta.dirname}/../fixtures/formats`

export const FIXTURE_FORMATS = readdirSync(FIXTURES).map(Number)

/** Unpacks a host into a temporary directory. The host has no Docker, as after a failed boot. */
export function unpackHost(format: number, root = folderWith({})) {
  execFileSync('tar', ['-xzf', `${FIXTURES}/${format}/host.tar.gz`, '--numeric-owner', '-C', root])
  const manifest: Manifest = JSON.parse(readFileSync(`${FIXTURES}/${format}/manifest.json`, 'utf8'))
  const stateDir = `${root}/var/lib/muster`
  const dockerSocket = `${root}/no-docker.sock`
  const open = (application: string) => ({
    ...createApplicationStorage(stateDir, application, dockerSocket),
    repository: new Repository(stateDir, application),
  })
  const offsite = { repository: root + manifest.offsite.path, password: manifest.offsite.password }
  return { root, manifest, stateDir, runDir: `${root}/run`, dockerSocket, offsite, open }
}

/** Reads the numbered rows in a directory's SQLite databases, dumps and text files. */
export function readRows(directory: string): Rows {
  const script = `${import.meta.dirname}/../formats/generate/rows.py`
  return JSON.parse(execFileSync('python3', [script, directory], { encoding: 'utf8' }))
}
