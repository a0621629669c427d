import { RefusedError } from '../../cluster/api/index.ts'
import { joinNames, messageOf } from '../../base/tools/index.ts'
import { readEnvFiles, type ServiceSpec } from '../../host/supervisor/index.ts'

/**
 * Messages truncate an environment variable's name to this length. The application can often write to
 * its own `env_file`, so a name in that file can be an arbitrary string.
 */
const NAME_LENGTH_MAX = 64

/**
 * Returns a copy of `spec` with its `env_file` files freshly read.
 * @throws `RefusedError` if a file can't be read.
 */
export function withCurrentEnvFiles(spec: ServiceSpec): ServiceSpec {
  try {
    return { ...spec, envFiles: readEnvFiles(spec) }
  } catch (cause) {
    const setting = `services.${spec.replicaOf ?? spec.name}.env_file`
    throw new RefusedError(`nothing was restarted: ${setting}: ${messageOf(cause)}`)
  }
}

/**
 * Returns a sentence for each `env_file` that changed. The sentence names the environment variables
 * that differ, but not their values, which are secret.
 */
export function describeEnvFileChanges(before: ServiceSpec, after: ServiceSpec): string[] {
  return (after.envFiles ?? []).flatMap(({ path, variables }) => {
    const old = before.envFiles?.find(file => file.path === path)?.variables
    if (old === undefined) return [] // Adding a file is reported as a configuration change instead.
    const names = [...new Set([...Object.keys(variables), ...Object.keys(old)])]
    const changes = names
      .filter(name => variables[name] !== old[name])
      .map(name => {
        const how = !Object.hasOwn(old, name)
          ? 'a new'
          : Object.hasOwn(variables, name)
            ? 'another'
            : 'no'
        return `${how} ${name.slice(0, NAME_LENGTH_MAX)}`
      })
    return changes.length === 0 ? [] : [`${path} has ${joinNames(changes)}`]
  })
}
