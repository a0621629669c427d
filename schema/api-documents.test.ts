import { readFileSync } from 'node:fs'
import { expect, test } from 'vitest'
import { openApiDocument } from './api-documents.ts'

const read = (path: string) => readFileSync(new URL(path, import.meta.url), 'utf8')

test('schema/openapi.json matches the route table (to regenerate: npx tsx scripts/renew.ts)', () => {
  expect(JSON.parse(read('openapi.json'))).toEqual(JSON.parse(openApiDocument()))
})
