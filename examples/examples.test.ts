import { readFileSync } from 'node:fs'
import { expect, test } from 'vitest'
import { readApplication, withSecrets } from '../src/application/index.ts'

test('the PostgreSQL example is a valid muster.yaml', () => {
  const text = readFileSync(new URL('postgres/muster.yaml', import.meta.url), 'utf8')
  const secrets = new Proxy({}, { get: () => 'a secret' })
  const { application } = withSecrets(
    readApplication([{ path: 'muster.yaml', text }], {}),
    secrets,
    () => '',
  )
  expect(application.services.map(({ name }) => name)).toContain('db')
})
