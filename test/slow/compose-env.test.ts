/** Compares the reader of env files with the real Docker Compose. */
import { spawnSync } from 'node:child_process'
import { mkdtempDisposableSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { expect, test } from 'vitest'
import { parseEnvFile } from '../../src/base/tools/index.ts'
import { condaProgram } from '../harness/conda.ts'
import { ENV_FORMS, sampleSecrets } from '../support/secrets.ts'

/** Muster keeps a bare `$`, and also takes a `#` after a tab or directly after `= ` for a comment. */
const DELIBERATE = /^(?!')[^]*(?<!\\)(\\\\)*\$|^[^"'][^]*(\$|\t#)|^\s+#/

test('every line that Muster accepts means the same to Docker Compose', async () => {
  const written = (await sampleSecrets(6_000)).flatMap(value => [
    ...Object.values(ENV_FORMS).flatMap(form => form(value) ?? []),
    ...['', "'", '"'].map(quote => quote + value + quote),
  ])
  const lines = [...new Set(written)]
    .filter(value => !DELIBERATE.test(value))
    .map((value, index) => `V${index}=${value}\n`)
    .filter(line => {
      try {
        return Object.keys(parseEnvFile(line, '')).length === 1
      } catch {
        return false
      }
    })
  const text = `HOST: db\nexport URL = "//\${HOST}/\${NONE:-x}\\0101\\a" # comment\n${lines.join('')}`
  using directory = mkdtempDisposableSync(`${tmpdir()}/compose-`)
  writeFileSync(`${directory.path}/values.env`, text)
  writeFileSync(`${directory.path}/compose.yaml`, 'services: { a: { image: a, env_file: values.env } }')
  const { stdout, stderr } = spawnSync(
    condaProgram('docker-compose'),
    ['-p', 'a', 'config', '--format=json'],
    {
      cwd: directory.path,
      env: {},
      encoding: 'utf8',
      maxBuffer: 2 ** 26,
    },
  )
  expect(stderr).toBe('')
  // Compose prints each `$` twice, because its output is a Compose file too.
  const { environment } = JSON.parse(stdout.replaceAll('$$', () => '$')).services.a
  console.log(`compared ${lines.length} lines`)
  expect(lines.length).toBeGreaterThan(5_000)
  expect(parseEnvFile(text, '')).toEqual(environment)
})
