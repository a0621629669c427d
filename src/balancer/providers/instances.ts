/**
 * Helpers for the instances of a service in Consul or Nomad. In both registries, instances have tags,
 * and can be removed from the list without being drained first. This file does no I/O.
 */
import type * as z from 'zod'
import { quoteLine } from '../../base/tools/index.ts'
import type { Entries, Entry } from './registry.ts'

export interface RegistryInstance extends Entry {
  /** An id that is unique among the instances of the service. */
  readonly id: string
  readonly tags: readonly string[]
}

/** Parses each item separately, so that one invalid item does not make the whole list invalid. */
export function parseInstances<T extends RegistryInstance>(
  items: readonly unknown[],
  schema: z.ZodType<T>,
) {
  const all: T[] = []
  const refused: string[] = []
  for (const [index, item] of items.entries()) {
    const { data, error } = schema.safeParse(item)
    if (data !== undefined) all.push(data)
    else
      refused.push(
        `entry ${index + 1} has an invalid ${quoteLine(error?.issues[0]?.path.join('.')) ?? 'form'}`,
      )
  }
  return { all, refused }
}

export function hasTags(
  { tags }: Pick<RegistryInstance, 'tags'>,
  wanted: readonly string[] = [],
): boolean {
  return wanted.every(tag => tags.includes(tag))
}

/** Returns the instances in `before` that are missing from `now`, compared by ID. */
export function findRemovedInstances<T extends RegistryInstance>(
  before: readonly T[],
  now: readonly RegistryInstance[],
): T[] {
  const ids = new Set(now.map(({ id }) => id))
  return before.filter(({ id }) => !ids.has(id))
}

export function asDraining(instances: readonly Entry[], why: string): Entry[] {
  return instances.map(instance => ({ ...instance, state: 'draining', why }))
}

/**
 * Returns the lists to publish, in order. Servers that were stopped on purpose are removed in two
 * steps: the first list marks them as `draining`, and the second list omits them. If most servers
 * disappeared without being drained first, `losses.ts` would assume that the registry had lost its
 * data, and would keep them in rotation.
 */
export function planRemovalSteps(list: Entries, draining: readonly Entry[]): Entries[] {
  return draining.length === 0 ? [list] : [{ ...list, entries: [...list.entries, ...draining] }, list]
}
