import { RefusedError } from '../../cluster/api/index.ts'
import { joinNames, messageOf } from '../../base/tools/index.ts'
import { readEnvFiles, type ServiceSpec } from '../../host/supervisor/index.ts'

/**
 * The maximum length of a variable's name in a message. The application can often write to the file, so
 * a name can be any text.
 */
const NAME_LENGTH_MAX = 64

/** Reads the files of `env_file` again. @throws RefusedError if a file cannot be read */
export function withCurrentEnvFiles(spec: ServiceSpec): ServiceSpec {
  try {
    return { ...spec, envFiles: readEnvFiles(spec) }
  } catch (cause) {
    const setting = `services.${spec.replicaOf ?? spec.name}.env_file`
    throw new RefusedError(`nothing was restarted: ${setting}: ${messageOf(cause)}`)
  }
}

/**
 * Returns a sentence for each changed `env_file`. It names the variables that differ, but not their
 * values, which are secret.
 */
export function envFileChanges(before: ServiceSpec, after: ServiceSpec): string[] {
  return (after.envFiles ?? []).flatMap(({ path, variables }) => {
    const old = before.envFiles?.find(file => file.path === path)?.variables
    if (old === undefined) return [] // a new file is a change of the configuration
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
