/** The files of an application on a host. `muster stage` writes the releases, and the agent writes the state. */
import * as z from 'zod'

/** The name has no `_`, because that ends it in the names of services. With `muster-` before it, it is a user's name. */
export const APPLICATION_NAME = /^[a-z](?:[a-z0-9-]{0,22}[a-z0-9])?$/
/** The id of a release or of a build. It is a hash with a secret salt, so nobody can test guesses of secrets with it. */
export const Id = z.string().regex(/^[0-9a-f]{12}$/)

/** One deploy: a release with a number. A rollback is a new number for an old release. */
export const Deploy = z.object({
  number: z.int().min(1),
  release: Id,
  commit: z.string().optional(),
  user: z.string(),
  /** The time of the offer, by this host's wall clock. */
  atMs: z.number(),
  /** True for a rollback. The databases then stay as they are. */
  keepsDatabases: z.boolean().optional(),
})
export type Deploy = z.output<typeof Deploy>

/** The content of `state.json`. */
export const SavedApplication = z.object({
  /** The last complete deploys that this host has, newest first. Each release is listed once. */
  complete: z.array(Deploy),
  /** The deploys that root has offered, and that are neither complete nor withdrawn. */
  offers: z.array(Deploy),
  /** The release whose databases run. A change of a database is never taken back, because its files may have changed. */
  databases: Id.optional(),
})
export type SavedApplication = z.output<typeof SavedApplication>

const Settings = z.record(z.string(), z.unknown())

/** The content of `releases/ID.json`: this host's part of a release. It has secrets, and is never changed. */
export const Release = z.object({
  /** The id of the folder in `builds/` that has its code and images. */
  build: Id.optional(),
  /** The address in the cluster of each host of the application, by its name in the application's file. */
  hosts: z.record(z.string(), z.string()).optional(),
  /** The services that run a pulled image and write to a volume. */
  databases: z.array(z.string()),
  /** Settings as in `muster.yaml`, with absolute paths. */
  settings: z.looseObject({
    services: z.record(z.string(), Settings),
    balancer: z.looseObject({ pools: z.record(z.string(), Settings) }).optional(),
  }),
})
export type Release = z.output<typeof Release>

/** Returns the paths of an application's files. */
export function pathsOf(stateDir: string, application: string) {
  const folder = `${applicationsFolderOf(stateDir)}/${application}`
  return {
    folder,
    state: `${folder}/state.json`,
    salt: `${folder}/salt`,
    data: `${folder}/data`,
    home: `${folder}/home`,
    releases: `${folder}/releases`,
    builds: `${folder}/builds`,
    release: (id: string) => `${folder}/releases/${id}.json`,
    /** Has `sent/` with the files as they have arrived, and `app/` with the application's own copy. */
    build: (id: string) => `${folder}/builds/${id}`,
  }
}

export function applicationsFolderOf(stateDir: string): string {
  return `${stateDir}/apps`
}

/**
 * Returns the path of the file that exists while an application's workers may run. It is gone after a boot
 * or a stop. Then they wait until the agent knows that it has missed no deploy.
 */
export function workersFileOf(runDir: string, application: string): string {
  return `${runDir}/${application}.workers`
}

/** Returns the name of the user that runs an application's processes. */
export function userOf(application: string): string {
  return `muster-${application}`
}

/** The id of the release without services, which `muster deploy --remove` activates. */
export const EMPTY_RELEASE = '0'.repeat(12)
