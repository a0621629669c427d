// Renews docs/configuration.md and the JSON Schema: npx tsx scripts/renew.ts
import { execFileSync } from 'node:child_process'
import { writeFileSync } from 'node:fs'
import { fileURLToPath } from 'node:url'
import { configurationDocument, schemaDocument } from '../schema/document.ts'

const schema = fileURLToPath(new URL('../schema/muster.schema.json', import.meta.url))
writeFileSync(new URL('../docs/configuration.md', import.meta.url), configurationDocument())
writeFileSync(schema, schemaDocument())
execFileSync('npx', ['biome', 'format', '--write', schema])
