/** Says what a deploy would change. It names variables, and never shows a value. */
import { isDeepStrictEqual } from 'node:util'
import type { Release } from '../../replicas/applications/schema.ts'

/** Returns one line for each service or section that differs. */
export function changesOf(before: Release | undefined, after: Release): string[] {
  const { services: old, ...oldSections } =
    before === undefined ? ({ services: {} } as Release['settings']) : neutral(before)
  const { services: next, ...sections } = neutral(after)
  const lines = [...new Set([...Object.keys(next), ...Object.keys(old)])].flatMap(name => {
    const [was, is] = [old[name], next[name]]
    if (was === undefined || is === undefined)
      return `${name}: ${was === undefined ? 'new' : 'removed'}`
    const hasCode = !isDeepStrictEqual(is, after.settings.services[name])
    const changes = [
      ...(hasCode && before?.build !== after.build ? ['the build'] : []),
      ...differingKeys(was, is).filter(key => key !== 'env'),
      ...differingKeys(was['env'], is['env']).map(variable => `the variable ${variable}`),
    ]
    return changes.length === 0 ? [] : `${name}: changed (${changes.join(', ')})`
  })
  return [
    ...lines,
    ...differingKeys(oldSections, sections).map(
      key => `${key}: ${key in oldSections ? 'changed' : 'new'}`,
    ),
  ]
}

/** Returns the variables that differ in the services that both releases have. */
export function changedVariables(before: Release, after: Release): string[] {
  const old = neutral(before).services
  return Object.entries(neutral(after).services).flatMap(([name, service]) =>
    name in old ? differingKeys(old[name]?.['env'], service['env']) : [],
  )
}

/** Removes the folder of the build, which is in many settings. It counts once, as "the build". */
function neutral({ build = '', settings }: Release): Release['settings'] {
  return JSON.parse(JSON.stringify(settings).replaceAll(build, '')) as Release['settings']
}

function differingKeys(a: unknown, b: unknown): string[] {
  const [first, second] = [a ?? {}, b ?? {}] as [Record<string, unknown>, Record<string, unknown>]
  return Object.keys({ ...first, ...second }).filter(key => !isDeepStrictEqual(first[key], second[key]))
}
