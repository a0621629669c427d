/**
 * `docker system prune` deletes each container that does not run, and can delete each volume that none uses. So the data of a
 * removed application is also kept in `aside/NAME.removed.DEPLOY`. On the same disk, these are hard links, which need no room.
 */
import { existsSync, mkdirSync, readdirSync } from 'node:fs'
import { dirname } from 'node:path'
import type { InspectedContainer } from '../../../base/docker/index.ts'
import { messageOf, run, succeeds } from '../../../base/tools/index.ts'
import { findVolume, missingRoomFor } from '../../../host/supervisor/index.ts'
import {
  containersOf,
  type DataPlace,
  type NamedByService,
  namedPathsIn,
  readReleaseIfAny,
  readRunning,
  readSaved,
  readVolumes,
  servicesOn,
  sourceOf,
} from '../../../replicas/applications/index.ts'
import { EMPTY_RELEASE, pathsOf } from '../../../replicas/applications/schema.ts'
import { remove } from './disk.ts'

type OnLine = (line: string) => void
interface Copier extends DataPlace {
  copyDataOut(
    replica: string,
    container: InspectedContainer,
    named: NamedByService,
    folder: string,
  ): Promise<void>
}

/** Returns the number of the deploy that has removed the application. Undefined if it runs, or is only stopped. */
export function removalOf({ stateDir, application }: DataPlace): number | undefined {
  const [last] = readSaved(stateDir, application).complete
  return last?.release === EMPTY_RELEASE ? last.number : undefined
}

/** Makes the copies anew. Nothing of the application may run. @throws if one cannot be made; the others are there then */
export async function keepFromPrune(place: Copier, onLine: OnLine): Promise<void> {
  const { stateDir, application, engine } = place
  const last = readSaved(stateDir, application)
    .complete.map(({ release }) => readReleaseIfAny(stateDir, application, release))
    .find(release => release?.origin)
  const problems: string[] = []
  const keep = async (name: string, copy: (folder: string) => Promise<void>) => {
    const kept = pathOf(place, name)
    const partial = `${kept}.partial`
    mkdirSync(dirname(kept), { recursive: true, mode: 0o700 })
    try {
      await remove(partial)
      await copy(partial)
      if (!existsSync(partial)) return
      await dropCopy(place, name)
      await moveDurably(partial, kept)
      onLine(`a prune of Docker would delete ${name}, so its data is also in ${kept}`)
    } catch (failure) {
      await remove(partial)
      problems.push(`${name}: ${messageOf(failure)}`)
    }
  }
  for (const { name, source } of engineVolumesOf(place))
    await keep(name, async partial => {
      const { folder, isEmpty } = await findVolume(engine, source)
      if (folder !== undefined && !isEmpty) await linkOrCopy(folder, partial)
    })
  for (const [replica, containers] of await containersOf(place))
    for (const container of containers)
      await keep(containerNameOf(replica, container), partial =>
        place.copyDataOut(replica, container, last ? namedPathsIn(last) : {}, partial),
      )
  if (problems.length > 0) throw new Error(problems.join('; '))
}

/** Returns the copy of a volume, unless the application has run since. */
export function keptCopyOf(place: DataPlace, volume: string): string | undefined {
  return [pathOf(place, volume)].find(path => existsSync(path))
}

/** Brings back each volume that Docker has deleted, and names each such container. @throws if that fails. The copy stays */
export async function undoPrune(place: DataPlace, onLine: OnLine): Promise<void> {
  const { engine, application } = place
  for (const { name, path } of copiesIn(place).filter(copy => copy.path === pathOf(place, copy.name))) {
    const { source } = engineVolumesOf(place).find(volume => volume.name === name) ?? {}
    if (source === undefined) {
      const present = [...(await containersOf(place))].flatMap(([replica, all]) =>
        all.map(each => containerNameOf(replica, each)),
      )
      if (!present.includes(name))
        onLine(
          `warning: Docker has deleted the container ${name}. A new one starts without its files, which are in ${path}`,
        )
    } else if ((await findVolume(engine, source)).isEmpty) {
      await engine.tell('POST', '/volumes/create', { body: { Name: source } })
      const { folder } = await findVolume(engine, source)
      if (folder === undefined)
        throw new Error(`the volume ${name} has no folder. Its files are in ${path}`)
      await linkOrCopy(path, `${folder}.partial`)
      await moveDurably(`${folder}.partial`, folder)
      onLine(
        `Docker had deleted the volume ${name}. It is back, as it was when ${application} was removed`,
      )
    }
  }
}

/** Deletes the copies of the volumes that are in use again. */
export async function dropStaleCopies(place: DataPlace): Promise<void> {
  const running = readRunning(place.stateDir, place.application)
  // A copy of an earlier removal may be all that a prune has left, if the operator has gone on without that volume.
  const [, before] = readSaved(place.stateDir, place.application).complete
  for (const { name, deploy } of copiesIn(place))
    if (deploy === before?.number && servicesOn({ name }, place, running).length > 0)
      await dropCopy(place, name, deploy)
}

/** A copy loses its name first, so that half of it can never come back. @param only default: that of the present removal */
export async function dropCopy(place: DataPlace, name: string, only = removalOf(place)): Promise<void> {
  for (const { path } of copiesIn(place).filter(copy => copy.name === name && copy.deploy === only)) {
    await remove(`${path}.stale`)
    await moveDurably(path, `${path}.stale`)
    await remove(`${path}.stale`)
  }
}

function copiesIn({ stateDir, application }: DataPlace) {
  const { aside } = pathsOf(stateDir, application)
  return (existsSync(aside) ? readdirSync(aside) : []).flatMap(entry => {
    const [, name, deploy] = /^(.+)\.removed\.(\d+)$/.exec(entry) ?? []
    return name === undefined ? [] : { name, deploy: Number(deploy), path: `${aside}/${entry}` }
  })
}

function pathOf(place: DataPlace, name: string): string {
  return `${pathsOf(place.stateDir, place.application).aside}/${name}.removed.${removalOf(place)}`
}

function containerNameOf(replica: string, { Id }: InspectedContainer): string {
  return `${replica}.${Id.slice(0, 12)}`
}

function engineVolumesOf({ stateDir, application }: DataPlace) {
  return [...new Set(readVolumes(stateDir, application).volumes.map(({ name }) => name))]
    .map(name => ({ name, source: sourceOf(stateDir, application, name) }))
    .filter(({ source }) => !source.startsWith('/'))
}

/** @throws if the two are on different disks, and there is no room */
async function linkOrCopy(from: string, to: string): Promise<void> {
  await remove(to)
  if (await succeeds(['cp', '-aT', '--link', `${from}/.`, to])) return
  await remove(to)
  if ((await missingRoomFor(from, dirname(to))) > 0) throw new Error('the disk has no room for a copy')
  await run(['cp', '-aT', '--reflink=auto', `${from}/.`, to])
}

async function moveDurably(from: string, to: string): Promise<void> {
  await run(['sh', '-c', 'sync -f "$0" && mv -T "$0" "$1" && sync -f "$1"', from, to])
}
