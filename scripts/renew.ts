// Regenerates the files that are derived from schemas: npx tsx scripts/renew.ts
import { execFileSync } from 'node:child_process'
import { writeFileSync } from 'node:fs'
import { openApiDocument } from '../schema/api-documents.ts'
import { configurationDocument, schemaDocument } from '../schema/document.ts'
import { formatDocument, formatDocumentPath } from '../schema/stored-formats.ts'

const root = new URL('../', import.meta.url)
const files = {
  'docs/reference/configuration.md': configurationDocument(),
  'schema/muster.schema.json': schemaDocument(),
  'schema/openapi.json': openApiDocument(),
  [formatDocumentPath()]: formatDocument(),
}
for (const [path, text] of Object.entries(files)) writeFileSync(new URL(path, root), text)
const json = Object.keys(files).filter(path => /^schema\/[^/]+\.json$/.test(path))
execFileSync('npx', ['biome', 'format', '--write', ...json], { cwd: root })
