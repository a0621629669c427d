import { spawnSync } from 'node:child_process'
import { readFileSync } from 'node:fs'
import { expect, test, vi } from 'vitest'
import { Namespace } from './namespaces.ts'

test('a PID is translated even if another process exits during the search', async () => {
  await using namespace = await Namespace.open({})
  // Add a process that has already exited to the list, so that the race happens every time.
  const pids = [String(spawnSync('true').pid), ...namespace.outerPids()]
  vi.spyOn(namespace, 'outerPids').mockReturnValue(pids)

  const parent = `/proc/${namespace.pid}/task/${namespace.pid}`
  expect(namespace.outerPid(1)).toBe(Number(readFileSync(`${parent}/children`, 'utf8')))
  expect(() => namespace.outerPid(999)).toThrow('no process with PID 999')
})
