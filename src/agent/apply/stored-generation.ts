/**
 * The format of a generation on disk. The file stores the section `balancer` of `muster.yaml` as the
 * user wrote it, without defaults. So a newer version of Muster can apply its own defaults.
 */
import { createHash } from 'node:crypto'
import { balancerSchema } from '../../config/index.ts'
import type { SettingsWithTemplate } from '../balancer/balancer-config.ts'

/** A configuration of the balancer that is or was in force. */
export interface Generation extends SettingsWithTemplate {
  /** The first generation is 1. */
  readonly number: number
  /** Wall clock, ms. */
  readonly atMs: number
  /** The operator who applied it, or `SIGHUP`, `watch` or `start`. */
  readonly actor: string
  /** Hash of the configuration, 12 hexadecimal digits. */
  readonly digest: string
}

/** A rollback: an earlier generation is in force instead of the configuration in the files. */
export interface Rollback {
  /** The number of the generation in force. */
  readonly number: number
  /** The digest of the settings in the configuration files. The rollback overrides these settings. */
  readonly insteadOf: string
}

/** Hashes a configuration. The hash is the same whether a default value is written out or left out. */
export function digestOf({ settings, template = '' }: SettingsWithTemplate): string {
  const { source: _, ...parsed } = settings
  return hashOf([parsed, template])
}

export function encodeGeneration({ number, atMs, actor, template, settings }: Generation): string {
  const stored = { number, atMs, actor, template, source: settings.source, config: settings.config }
  return JSON.stringify({ ...stored, checksum: hashOf(stored) })
}

interface Stored extends Omit<Generation, 'settings' | 'digest'> {
  readonly source: object
  /** The path of HAProxy's file. */
  readonly config: string
  readonly checksum: string
}

/**
 * Parses the file of a generation.
 * @returns undefined if the checksum is wrong or a setting is invalid
 * @throws SyntaxError
 */
export function decodeGeneration(text: string): Generation | undefined {
  const { checksum, ...stored } = (JSON.parse(text) ?? {}) as Stored
  if (checksum !== hashOf(stored)) return undefined
  const { source, config, ...generation } = stored
  const { data } = balancerSchema.safeParse(source)
  if (data === undefined) return undefined
  const settings = { ...data, config, source }
  return { ...generation, settings, digest: digestOf({ settings, template: generation.template }) }
}

function hashOf(value: unknown): string {
  return createHash('sha256').update(JSON.stringify(value, sortKeys)).digest('hex').slice(0, 12)
}

function sortKeys(_key: string, value: unknown): unknown {
  if (typeof value !== 'object' || value === null || Array.isArray(value)) return value
  return Object.fromEntries(Object.entries(value).sort(([a], [b]) => (a < b ? -1 : 1)))
}
