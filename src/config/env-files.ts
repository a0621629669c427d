import { parseEnv } from 'node:util'
import { messageOf } from '../base/index.ts'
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
      return { path, variables: variablesIn(text) }
    } catch (cause) {
      throw new Error(`cannot read ${path}: ${messageOf(cause)}`, { cause })
    }
  })
}

/** Matches `NAME=a#b`. Only a `#` after a space begins a comment, as in shells and Compose. */
const VALUE_WITH_HASH =
  /^[ \t]*(?:export[ \t]+)?(\w+)=((?!["'`])[^#\r\n]*?(?<![ \t])#.*?)(?:[ \t]+#.*)?[ \t]*$/gm

/** Node.js ends a value at each `#`, which cuts secrets such as Django's. */
function variablesIn(text: string): Record<string, string> {
  const variables = { ...parseEnv(text) } as Record<string, string>
  for (const [, name = '', value = ''] of text.matchAll(VALUE_WITH_HASH))
    if (variables[name] === value.split('#', 1)[0]) variables[name] = value
  return variables
}
