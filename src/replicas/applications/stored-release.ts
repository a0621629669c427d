/** Converts a release to and from the contents of `releases/ID.json`. This file does no I/O. */
import * as z from 'zod'
import { Engine } from '../../host/volumes/schema.ts'
import { SECTION_FIELDS, SERVICE_FIELDS, toFields, toSettings } from './release-fields.ts'
import { type DeclaredService, Origin, Release } from './schema.ts'

/** Settings under the names in `release-fields.ts`. */
const Fields = z.record(z.string(), z.unknown())

export const StoredRelease = Release.omit({ settings: true }).extend({
  /** The services that this host runs, by their full names. */
  services: z.record(
    z.string(),
    z.object({
      fields: Fields,
      mounts: z
        .array(
          z.object({ volume: z.string(), target: z.string(), isReadOnly: z.boolean(), engine: Engine }),
        )
        .readonly()
        .optional(),
      /** The path of a process's writable layer. */
      layer: z.string().optional(),
    }),
  ),
  sections: Fields,
  /** In the origin, `sections` and each service's `written.settings` are fields too. */
  origin: Origin.optional(),
})
export type StoredRelease = z.output<typeof StoredRelease>

/** @throws if the release has a setting that `release-fields.ts` doesn't list */
export function toStoredRelease({ settings, origin, ...release }: Release): StoredRelease {
  const { services, ...sections } = settings
  const stored = Object.entries(services).map(([name, { mounts, writable_layer, ...own }]) => [
    name,
    { fields: toFields(own, SERVICE_FIELDS), mounts, layer: writable_layer },
  ])
  return {
    ...release,
    services: Object.fromEntries(stored),
    sections: toFields(sections, SECTION_FIELDS),
    ...(origin && { origin: convertOrigin(origin, toFields) }),
  }
}

/** @throws if `json` isn't a stored release */
export function parseStoredRelease(json: unknown): Release {
  const { services, sections, origin, ...release } = StoredRelease.parse(json)
  const released = Object.entries(services).map(([name, { fields, mounts, layer }]) => [
    name,
    {
      ...toSettings(fields, SERVICE_FIELDS),
      ...(mounts && { mounts }),
      ...(layer !== undefined && { writable_layer: layer }),
    },
  ])
  const settings = { ...toSettings(sections, SECTION_FIELDS), services: Object.fromEntries(released) }
  return {
    ...release,
    settings: Release.shape.settings.parse(settings),
    ...(origin && { origin: convertOrigin(origin, toSettings) }),
  }
}

/**
 * Returns a service as a release stores it. Compute a service's digest from this, so that the digests
 * in stored releases stay valid when a setting is renamed.
 */
export function toStoredService(service: DeclaredService): DeclaredService {
  return convertService(service, toFields)
}

function convertOrigin(origin: Origin, convert: typeof toFields): Origin {
  return {
    ...origin,
    sections: convert(origin.sections, SECTION_FIELDS),
    services: origin.services.map(each => ({
      ...each,
      written: convertService(each.written, convert),
    })),
  }
}

function convertService(service: DeclaredService, convert: typeof toFields): DeclaredService {
  return { ...service, settings: convert(service.settings, SERVICE_FIELDS) }
}
