/** The tag with the numbers that operators have set with `muster scale`. */
import { REPLICAS_MAX } from '../../base/index.ts'
import { isPoolName } from '../../pool/index.ts'
import { OVERRIDES_TAG, type Tags } from './tags.ts'

/** The last `muster scale` for one service or pool. */
export interface Override {
  readonly name: string
  /** Undefined after `--auto`. The record stays, so that an older number does not come back. */
  readonly number: number | undefined
  /** Orders the records of one name. Seconds since 1970, or one more than the record before. */
  readonly stamp: number
}

/** Returns a tag such as `muster.set=web:8:tq3x1a,api::tq3wzz`. */
export function overrideTags(overrides: readonly Override[]): Tags {
  return overrides.length === 0 ? {} : { [OVERRIDES_TAG]: formatOverrides(overrides) }
}

export function overridesIn(tags: Tags): Override[] {
  const value = tags[OVERRIDES_TAG]
  return value === undefined ? [] : parseOverrides(value)
}

export function formatOverrides(overrides: readonly Override[]): string {
  return overrides
    .map(({ name, number, stamp }) => `${name}:${number ?? ''}:${stamp.toString(36)}`)
    .join(',')
}

/** Leaves out records that are not valid. */
export function parseOverrides(text: string): Override[] {
  return text.split(',').flatMap(record => {
    const [, name = '', digits = '', stamp = ''] =
      /^([^:]+):(\d{0,4}):([\da-z]{1,10})$/.exec(record) ?? []
    if (!isPoolName(name) || Number(digits) > REPLICAS_MAX) return []
    return {
      name,
      number: digits === '' ? undefined : Number(digits),
      stamp: Number.parseInt(stamp, 36),
    }
  })
}
