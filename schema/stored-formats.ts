/**
 * Describes everything that a host stores as JSON, for the file in `schema/formats` that pins today's
 * format (docs/internals/formats.md).
 */
import { existsSync, readFileSync } from 'node:fs'
import * as z from 'zod'
import { limitsSchema } from '../src/balancer/acme/limits.ts'
import { attemptSchema } from '../src/balancer/acme/shared-state.ts'
import { StoredDrain } from '../src/balancer/drain/drains.ts'
import { StoredMaintenance } from '../src/balancer/drain/maintenance.ts'
import { RollupJson } from '../src/balancer/metrics/rollup.ts'
import { WATCHED_SITES } from '../src/balancer/probes/site-watch.ts'
import { Saved as SavedLists } from '../src/balancer/providers/pool-providers.ts'
import { SavedRoutes } from '../src/balancer/routes/route-claims.ts'
import { saved as SavedVirtualIps } from '../src/balancer/vip/drivers/shared-addresses.ts'
import { FORMAT } from '../src/base/tools/index.ts'
import { StoredKey } from '../src/cluster/api/drivers/keys.ts'
import { KeyIds } from '../src/cluster/node/key-history.ts'
import { SavedState } from '../src/cluster/state/shared-state.ts'
import { TagsSchema } from '../src/config/cluster-files.ts'
import { FileSchema } from '../src/config/schema.ts'
import { Tunnel } from '../src/deploy/protocol/tunnel.ts'
import { Saved as SavedFirewall } from '../src/host/firewall/drivers/firewall.ts'
import { service } from '../src/host/supervisor/schema.ts'
import { DirectorySnapshot, Records } from '../src/host/volumes/schema.ts'
import { NOTIFIED } from '../src/operator/diagnostics/report/notifier.ts'
import { CompleteDeploy } from '../src/replicas/applications/drivers/applications.ts'
import { Moved } from '../src/replicas/applications/drivers/moved-volumes.ts'
import {
  type Field,
  SECTION_FIELDS,
  SERVICE_FIELDS,
} from '../src/replicas/applications/release-fields.ts'
import {
  type DeclaredService,
  PublicIps,
  RegeneratedFiles,
  SavedApplication,
  VolumeTable,
} from '../src/replicas/applications/schema.ts'
import { StoredRelease } from '../src/replicas/applications/stored-release.ts'
import { SavedReplicaCounts } from '../src/replicas/autoscaler/orchestrators/orchestration.ts'
import { ManualScale } from '../src/replicas/autoscaler/overrides.ts'
import { BackupSettings, Catalog, CopyTimes, LinkedSnapshot } from '../src/replicas/backups/schema.ts'
import { SavedSchedules } from '../src/replicas/cron/drivers/saved.ts'
import { RunReport } from '../src/cluster/api/responses/schedules.ts'
import { FormatFile, Journal } from '../src/replicas/migrations/schema.ts'
import { SavedDeploys } from '../src/replicas/rollout/record.ts'
import { NetworkList } from '../src/replicas/scheduler/allowed-members.ts'
import { SavedReplicas } from '../src/replicas/scheduler/saved.ts'
import { findBreaks, type JsonSchema } from './compatibility.ts'

export interface FormatDocument {
  readonly number: number
  readonly since: string
  readonly files: Readonly<Record<string, JsonSchema>>
}

const any = z.unknown().optional()
/** A release passes this type through without a schema, so only the names of its fields are pinned. */
const DECLARED_SERVICE: Record<keyof DeclaredService, z.ZodType> = {
  name: any,
  build: any,
  buildEnv: any,
  spa: any,
  domains: any,
  assets: any,
  static: any,
  php: any,
  data: any,
  publicData: any,
  executableData: any,
  secrets: any,
  hasSettingsPart: any,
  settings: any,
}

/** The schema of each stored file. `shared-state.json NAME` is a table in the shared state. */
export const STORED_FILES: Readonly<Record<string, z.ZodType>> = {
  'format.json': FormatFile,
  'migration.json': Journal,
  'apps/NAME/state.json': SavedApplication,
  'apps/NAME/releases/ID.json': StoredRelease,
  'apps/NAME/releases/ID.json written': z.object(DECLARED_SERVICE),
  'apps/NAME/layers/ID/regenerated.json': RegeneratedFiles,
  'apps/NAME/volumes.json': VolumeTable,
  'apps/NAME/volumes/records.json': Records,
  'apps/NAME/volumes/snapshots/ID/snapshot.json': DirectorySnapshot,
  'apps/NAME/backups/settings.json': BackupSettings,
  'apps/NAME/backups/catalog.json': Catalog,
  'apps/NAME/backups/linked/ID/snapshot.json': LinkedSnapshot,
  'certificates/limits.json': limitsSchema,
  'certificates/ORDER': attemptSchema,
  'cluster-key-ids.json': KeyIds,
  'dashboard-keys.json': z.array(StoredKey),
  'deploys.json': SavedDeploys,
  'firewall.json': SavedFirewall,
  'lists.json': SavedLists,
  'notified.json': NOTIFIED,
  'public-ips.json': PublicIps,
  'reached-sites.json': WATCHED_SITES,
  'replicas.json': SavedReplicas,
  'routes.json': SavedRoutes,
  'scale-numbers.json': SavedReplicaCounts,
  'schedules.json': SavedSchedules,
  'shared-state.json': SavedState,
  'shared-state.json allow': NetworkList,
  'shared-state.json backup': CopyTimes,
  'shared-state.json drain': StoredDrain,
  'shared-state.json maintenance': StoredMaintenance,
  'shared-state.json moved': Moved,
  'shared-state.json notified': NOTIFIED,
  'shared-state.json release': CompleteDeploy,
  'shared-state.json run': RunReport,
  'shared-state.json scale': ManualScale,
  'traffic/PERIOD.jsonl': RollupJson,
  TAGS_FILE: TagsSchema,
  'RUN_DIR/vip/state.json': SavedVirtualIps,
  '/etc/muster/tunnel.json': Tunnel,
}

/** The sections of `muster.yaml` that a release stores, apart from `services`. */
const SECTIONS = FileSchema.pick({
  balancer: true,
  acme: true,
  providers: true,
  firewall: true,
  log: true,
  notify: true,
})

export function formatDocumentPath(number: number = FORMAT.number): string {
  return `schema/formats/${number}.json`
}

export function readFormatDocument(number: number): FormatDocument | undefined {
  const url = new URL(`../${formatDocumentPath(number)}`, import.meta.url)
  return existsSync(url) ? (JSON.parse(readFileSync(url, 'utf8')) as FormatDocument) : undefined
}

/**
 * Returns the text of the file that pins today's format.
 * @throws if today's code can't read what the pinned format describes
 */
export function formatDocument(): string {
  const today = describeFormat()
  const breaks = findFormatBreaks(readFormatDocument(FORMAT.number) ?? today, today)
  if (breaks.length > 0)
    throw new Error(
      `format ${FORMAT.number} has changed incompatibly. Raise FORMAT and add a migration (docs/internals/formats.md):\n${breaks.join('\n')}`,
    )
  // One line for each file keeps this generated file short, and shows which file a change affects.
  const lines = Object.entries(today.files).map(
    ([name, schema]) => `${JSON.stringify(name)}: ${JSON.stringify(schema)}`,
  )
  return `{"number": ${today.number}, "since": "${today.since}", "files": {\n${lines.join(',\n')}\n}}\n`
}

export function describeFormat(files = STORED_FILES): FormatDocument {
  const described = Object.entries(files).map(([name, schema]) => [name, toJsonSchema(schema)])
  return {
    ...FORMAT,
    files: {
      ...Object.fromEntries(described),
      'apps/NAME/releases/ID.json fields': describeFields(service, SERVICE_FIELDS),
      'apps/NAME/releases/ID.json sections': describeFields(SECTIONS, SECTION_FIELDS),
    },
  }
}

export function findFormatBreaks(pinned: FormatDocument, today: FormatDocument): string[] {
  return Object.entries(pinned.files).flatMap(([name, old]) => {
    const next = today.files[name]
    return next ? findBreaks(old, next, name) : `${name}: is gone`
  })
}

/**
 * Describes settings under the names of the fields that store them. A setting's default isn't stored.
 * @throws if a setting has no field
 */
export function describeFields(settings: z.ZodType, field: Field): JsonSchema {
  return renameProperties(toJsonSchema(settings, ['default']), field)
}

function renameProperties(schema: JsonSchema, field: Field): JsonSchema {
  const { anyOf, items, additionalProperties, properties, required } = schema
  const toFieldName = (setting: string) => {
    const found = Object.entries(field.fields ?? {}).find(
      ([name, each]) => (each.setting ?? name) === setting,
    )
    if (found === undefined)
      throw new Error(
        `the setting ${setting} has no field in src/replicas/applications/release-fields.ts`,
      )
    return found[0]
  }
  const renamed = Object.entries(properties ?? {}).map(([setting, inner]) => {
    const name = toFieldName(setting)
    return [name, renameProperties(inner, field.fields?.[name] ?? {})]
  })
  const inside = (inner: unknown, own: Field = {}) => renameProperties(inner as JsonSchema, own)
  return {
    ...schema,
    ...(anyOf && { anyOf: anyOf.map(branch => inside(branch, field)) }),
    ...(typeof items === 'object' && { items: inside(items, field) }),
    ...(typeof additionalProperties === 'object' && {
      additionalProperties: inside(additionalProperties, field.each),
    }),
    ...(properties && { properties: Object.fromEntries(renamed) }),
    ...(required && { required: required.map(toFieldName) }),
  }
}

function toJsonSchema(schema: z.ZodType, ignored: readonly string[] = []): JsonSchema {
  const { $schema: _, ...described } = z.toJSONSchema(schema, {
    io: 'input',
    unrepresentable: 'any',
    override: ({ jsonSchema }) => {
      for (const keyword of ['description', 'title', 'examples', ...ignored]) delete jsonSchema[keyword]
    },
  })
  return JSON.parse(JSON.stringify(described)) as JsonSchema
}
