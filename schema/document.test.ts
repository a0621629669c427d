import { readFileSync } from 'node:fs'
import { fileURLToPath } from 'node:url'
import { expect, test } from 'vitest'
import { Document, parse } from 'yaml'
import { readApplication, withSecrets } from '../src/application/index.ts'
import { COMMON_SETTINGS, configurationDocument, schemaDocument } from './document.ts'

const root = fileURLToPath(new URL('../', import.meta.url))

test('docs/reference/configuration.md matches the schema (to regenerate: npx tsx scripts/renew.ts)', async () => {
  await expect(configurationDocument()).toMatchFileSnapshot(`${root}docs/reference/configuration.md`)
})

test('schema/muster.schema.json matches the schema that the agent uses (to regenerate: npx tsx scripts/renew.ts)', () => {
  const published: unknown = JSON.parse(readFileSync(`${root}schema/muster.schema.json`, 'utf8'))
  expect(published).toEqual(JSON.parse(schemaDocument()))
})

test('the examples of the common settings combine into a valid muster.yaml', () => {
  const file = new Document({})
  for (const [key, example] of COMMON_SETTINGS) file.setIn(key.split('.'), parse(example))
  const application = readApplication([{ path: 'muster.yaml', text: file.toString() }], {})
  expect(withSecrets(application, { SHOP_API_KEY: 'a-secret' }, () => '').application.secrets).toEqual([
    'a-secret',
  ])
})
