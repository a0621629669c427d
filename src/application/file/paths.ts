/** Finds the repository files that an application's settings refer to. This file does no I/O. */
import { type NamedPath, type Path, listSettingPaths } from '../../config/index.ts'
import { isWithin, parseMount } from '../../host/volumes/index.ts'
import type { ApplicationService, ApplicationSpec } from './file.ts'
import { FileSchema } from '../../config/schema.ts'

/**
 * Lists the relative paths in the settings that a host or `docker build` will open, as the user wrote
 * them.
 */
export function listRepositoryPaths({ sections, services }: ApplicationSpec): NamedPath[] {
  const all = [...listSettingPaths(sections, FileSchema), ...services.flatMap(listServicePaths)]
  return all.filter(({ path }) => !path.startsWith('/'))
}

/**
 * Reports each path that is outside the deployed code or conflicts with a secret file, and each bind
 * mount that would let a container modify the code.
 */
export function checkPaths(
  application: ApplicationSpec,
  report: (setting: Path, message: string) => void,
): void {
  const paths = listRepositoryPaths(application)
  for (const { setting, path, isSecret } of paths) {
    const secret = paths.find(other => other.isSecret && isWithin(other.path, path))
    if (isWithin('..', path)) report(setting, `${path} is outside the application's directory`)
    else if (isSecret && isWithin(path, '.'))
      report(
        setting,
        'cannot be the whole code directory, because this secret must be hidden from the application; use a separate file or directory',
      )
    else if (!isSecret && secret !== undefined)
      report(
        setting,
        `${path} is not deployed with the code, because ${secret.setting.join('.')} makes it a secret. Use a separate copy for this setting`,
      )
  }
  for (const { name, settings } of application.services) {
    const { volumes = [] } = settings
    for (const [index, volume] of volumes.entries()) {
      if (!volume.startsWith('.')) continue
      const problem = (message: string) => report(['services', name, 'volumes', index], message)
      const { volume: source, target, isReadOnly } = parseMount(volume)
      if (!isReadOnly)
        problem(
          `a container must not change the code. To mount it read-only, write ${source}:${target}:ro. To keep data, use a named volume, such as data:${target}`,
        )
    }
  }
}

function listServicePaths({ name, settings, build, assets }: ApplicationService): NamedPath[] {
  const named = (path: string, ...keys: string[]) => ({
    setting: ['services', name, ...keys],
    path,
    isSecret: false,
  })
  const { env_file: _, ...hostSettings } = settings
  const paths = listSettingPaths({ services: { [name]: hostSettings } }, FileSchema)
  if (typeof build === 'object')
    paths.push(named(build.dockerfile, 'build', 'dockerfile'), named(build.context, 'build', 'context'))
  else if (assets !== undefined && !assets.startsWith('/'))
    paths.push(named(`${settings.cwd ?? '.'}/${assets}`, 'assets'))
  return paths
}
