// Regenerates the files that are derived from schemas: npx tsx scripts/renew.ts
import { execFileSync } from 'node:child_process'
import { writeFileSync } from 'node:fs'
import { openApiDocument } from '../schema/api-documents.ts'
import { configurationDocument, schemaDocument } from '../schema/document.ts'

const root = new URL('../', import.meta.url)
const files = {
  'docs/reference/configuration.md': configurationDocument(),
  'schema/muster.schema.json': schemaDocument(),
  'schema/openapi.json': openApiDocument(),
}
for (const [path, text] of Object.entries(files)) writeFileSync(new URL(path, root), text)
const json = Object.keys(files).filter(path => path.endsWith('.json'))
execFileSync('npx', ['biome', 'format', '--write', ...json], { cwd: root })
