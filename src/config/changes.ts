import type { PlanReport } from '../cluster/api/index.ts'
import { hideSecretsInChange } from '../base/tools/index.ts'
import type { AgentConfig } from './load.ts'
import { FileSchema } from './schema.ts'
import { withDurationsAsText } from './schema-walk.ts'
import { isRecord } from './settings.ts'

const CHANGES_MAX = 256

/**
 * Lists the settings that changed, in the order of the new file and with deleted settings last. Secret
 * values are masked.
 */
export function listSettingChanges(oldSettings: object, next: AgentConfig): PlanReport['settings'] {
  const oldValues = flattenSettings(withDurationsAsText(oldSettings, FileSchema))
  const newValues = flattenSettings(withDurationsAsText(next.origin.settings, FileSchema))
  const paths = [...new Set([...newValues.keys(), ...oldValues.keys()])]
  return paths
    .map(path => ({ path, from: oldValues.get(path), to: newValues.get(path) }))
    .filter(({ from, to }) => JSON.stringify(from) !== JSON.stringify(to))
    .slice(0, CHANGES_MAX)
    .map(change => ({ ...hideSecretsInChange(change), where: next.origin.whereIs(change.path) }))
}

/**
 * Flattens nested settings into a map from dotted paths to values. An array counts as a single value.
 */
export function flattenSettings(settings: object, prefix = ''): Map<string, unknown> {
  const leaves = new Map<string, unknown>()
  for (const [key, value] of Object.entries(settings)) {
    const path = prefix === '' ? key : `${prefix}.${key}`
    if (!isRecord(value)) leaves.set(path, value)
    else for (const [inner, leaf] of flattenSettings(value, path)) leaves.set(inner, leaf)
  }
  return leaves
}
