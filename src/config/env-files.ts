import { messageOf, parseEnvFile } from '../base/index.ts'
import type { ServiceSpec } from '../supervisor/index.ts'
import { type ConfigWorld, systemWorld } from './drivers/world.ts'

/** Reads the files of a service's `env_file`. @throws an error that names the file */
export function readEnvFiles(
  { env_file = [], user, image }: Pick<ServiceSpec, 'env_file' | 'user' | 'image'>,
  world: Pick<ConfigWorld, 'readEnvFile'> = systemWorld,
): NonNullable<ServiceSpec['envFiles']> {
  return env_file.map(path => {
    try {
      // The user of a container is no user of this host.
      const text = world.readEnvFile(path, image === undefined ? user : undefined)
      return { path, variables: parseEnvFile(text) }
    } catch (cause) {
      throw new Error(`cannot read ${path}: ${messageOf(cause)}`, { cause })
    }
  })
}
