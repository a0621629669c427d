import { execFileSync } from 'node:child_process'
import { readFileSync, readlinkSync } from 'node:fs'
import { expect, test } from 'vitest'

test('each Vitest worker has its own network namespace', { tags: 'root' }, () => {
  expect(readlinkSync('/proc/self/ns/net')).not.toBe(readlinkSync(`/proc/${process.ppid}/ns/net`))
})

test('CONTRIBUTING names each part of the slow suite', () => {
  const list = `import('./scripts/suites.mjs').then(({ SUITES }) => SUITES.slow.forEach(({ name }) => console.log(name)))`
  const parts = execFileSync(process.execPath, ['-e', list], { encoding: 'utf8' }).trim().split('\n')
  const page = readFileSync('CONTRIBUTING.md', 'utf8')
  expect(parts.length).toBeGreaterThan(10)
  expect(parts.filter(name => !page.includes(`\`${name}\``))).toEqual([])
})
