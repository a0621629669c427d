import { messageOf } from '../base/tools/index.ts'
import { checkAgainstSchema } from './check.ts'
import type { HostAccess } from './drivers/host-access.ts'
import { FileSchema } from './schema.ts'
import { isRecord } from './settings.ts'
import { S6_FILES, convertS6Directory } from './s6-service.ts'
import { EMPTY_SOURCE, type SettingsSource } from './text-file.ts'

interface ServicesDir extends SettingsSource {
  /** The names of the services that must not run, even if other sources have settings for them. */
  readonly down: readonly string[]
}

/**
 * The agent warns if `services_dir` contains more services than this, because the path may be wrong and
 * startup would be slow. On a busy machine, 100 services took 9 seconds to start.
 */
const SERVICES_EXPECTED = 200

const NONE: ServicesDir = { ...EMPTY_SOURCE, down: [] }

/**
 * Creates a service for each S6 service directory in `services_dir`. An invalid directory only causes a
 * warning, so that the other services still run.
 * @param settings The merged settings from the operator's other sources.
 */
export function readServicesDirSource(settings: unknown, host: HostAccess): ServicesDir {
  const given = settings as Readonly<Record<string, unknown>>
  const { services_dir: directory, run_dir } = given
  const runDir = FileSchema.shape.run_dir.safeParse(run_dir).data
  if (typeof directory !== 'string' || directory === '' || runDir === undefined) return NONE
  const warnings: string[] = []
  const services: Record<string, object> = {}
  const down: string[] = []
  try {
    for (const subdirectory of host.scanSubdirectories(directory, S6_FILES)) {
      if (subdirectory.name.startsWith('.')) continue
      const path = `${directory}/${subdirectory.name}`
      const warn = (sentence: string) => warnings.push(`${path}: ${sentence}`)
      for (const { name, isDown, settings } of convertS6Directory(subdirectory, path, runDir, warn)) {
        const source = { ...EMPTY_SOURCE, value: { services: { [name]: settings } } }
        const [problem] = checkAgainstSchema(FileSchema, source).problems
        if (hasCommand(given['services'], name))
          warn(`is not used, because services.${name} has a different command`)
        else if (problem !== undefined) warn(`is not used: ${problem.message}`)
        else if (Object.hasOwn(services, name))
          warn(`is not used, because service ${name} already exists`)
        else {
          services[name] = settings
          if (isDown) down.push(name)
        }
      }
    }
  } catch (error) {
    const message = `services_dir cannot be read: ${messageOf(error)}`
    return { ...NONE, problems: [{ path: 'services_dir', where: directory, message }] }
  }
  const count = Object.keys(services).length
  if (count > SERVICES_EXPECTED)
    warnings.push(`${directory}: contains ${count} services, which will take minutes to start`)
  const place: SettingsSource['place'] = ([section, name]) => {
    const isFromDirectory = section === 'services' && Object.hasOwn(services, String(name))
    return isFromDirectory ? { where: `${directory}/${String(name)}`, details: [] } : undefined
  }
  return { ...EMPTY_SOURCE, value: { services }, place, warnings, down }
}

function hasCommand(services: unknown, name: string): boolean {
  const service = isRecord(services) && Object.hasOwn(services, name) ? services[name] : undefined
  return isRecord(service) && service['command'] !== undefined
}
