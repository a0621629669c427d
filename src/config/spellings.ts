/**
 * Converts the ordinary spellings of settings to the ones that their schemas accept, so that the rest of
 * Muster, and a stored release, only ever see one spelling. A value that is valid as written never changes.
 */
import * as z from 'zod'
import { respellDomain } from '../base/tools/index.ts'
import { duration } from '../base/tools/schema.ts'
import { findChildSchemas, findSchemasAt } from './schema-walk.ts'
import { isRecord } from './settings.ts'

const DOMAIN_KEYS = ['domains', 'redirect_from', 'hosts', 'host']

export function respellSettings(value: unknown, schemas: readonly z.ZodType[]): unknown {
  return respell(
    value,
    schemas.flatMap(schema => findSchemasAt(schema, [])),
    '',
  )
}

/** @param key the key of the setting, or of the list that it is in */
function respell(value: unknown, schemas: readonly z.ZodType[], key: string): unknown {
  if (schemas.length === 0) return value
  const below = (child: string) => schemas.flatMap(schema => findChildSchemas(schema, child))
  const allows = (type: new (...args: never[]) => z.ZodType) =>
    schemas.some(schema => schema instanceof type)
  if (isRecord(value)) {
    // As in Compose, a key such as `x-env` only holds anchors, unless it may be a name.
    const entries = Object.entries(value).filter(
      ([name]) => !name.startsWith('x-') || !allows(z.ZodObject) || allows(z.ZodRecord),
    )
    return Object.fromEntries(entries.map(([name, child]) => [name, respell(child, below(name), name)]))
  }
  if (Array.isArray(value))
    return allows(z.ZodArray) || !allows(z.ZodRecord)
      ? value.map(item => respell(item, below('0'), key))
      : (toMap(value) ?? value)
  if (typeof value !== 'string') return value
  const others = listOtherSpellings(value, key).filter(other => other !== value)
  if (others.length === 0) return value
  return [value, ...others].find(each => schemas.some(schema => accepts(schema, each))) ?? value
}

/** Converts Compose's list of `NAME=value` items. */
function toMap(items: readonly unknown[]): Record<string, string> | undefined {
  const pairs = items.map(item => (typeof item === 'string' ? /^([^=]+)=([^]*)$/.exec(item) : null))
  return pairs.every(pair => pair !== null)
    ? Object.fromEntries(pairs.map(([, name, text]) => [name, text]))
    : undefined
}

function listOtherSpellings(text: string, key: string): unknown[] {
  if (/^(0|[1-9]\d{0,14})$/.test(text)) return [Number(text)]
  if (/^(true|yes|on)$/i.test(text)) return [true]
  if (/^(false|no|off)$/i.test(text)) return [false]
  if (/^[\d.]+ ?[kmg]ib?$/i.test(text)) return [text.replace(/ib?$/i, 'B')]
  if (/^(\d+(\.\d+)? ?(ms|[dhms]) ?)+$/.test(text))
    return [text.replaceAll(' ', '').replace(/([\d.]+)d/, (_, days) => `${days * 24}h`)]
  return DOMAIN_KEYS.includes(key) ? [respellDomain(text)] : []
}

/** The schemas that `findChildSchemas` returns lack their transforms, which reject an invalid duration. */
function accepts(schema: z.ZodType, value: unknown): boolean {
  return (schema === duration.in ? duration : schema).safeParse(value).success
}
