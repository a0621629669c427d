import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { cpus, tmpdir, totalmem } from 'node:os'
import { join } from 'node:path'
import { expect, onTestFinished, test } from 'vitest'
import { readProcessMemoryBytes, readCpuUsage, readMemory } from './usage.ts'

function cgroupWith(limits: Record<string, string>): string {
  const folder = mkdtempSync(join(tmpdir(), 'muster-cgroup-'))
  onTestFinished(() => rmSync(folder, { recursive: true }))
  const usage = {
    'cpu.stat': 'usage_usec 7000',
    'memory.current': '900',
    'memory.stat': 'anon 1\ninactive_file 300',
  }
  for (const [name, text] of Object.entries({ ...usage, ...limits }))
    writeFileSync(join(folder, name), `${text}\n`)
  return folder
}

test("a container's usage is measured against its limits", () => {
  const cgroup = cgroupWith({ 'cpu.max': '50000 100000', 'memory.max': '1000' })
  expect(readCpuUsage(cgroup)).toEqual({ usedMs: 7, cores: 0.5 })
  expect(readMemory([cgroup])).toEqual({ usedBytes: 600, totalBytes: 1000 })
})

test("a container without limits reports the host's cores and memory", () => {
  const cgroup = cgroupWith({ 'cpu.max': 'max 100000', 'memory.max': 'max' })
  expect(readCpuUsage(cgroup).cores).toBe(cpus().length)
  expect(readMemory([cgroup]).totalBytes).toBe(totalmem())
})

test('mapped files do not count as memory, and shared pages count once', () => {
  const proc = cgroupWith({})
  for (const pid of [1, 2, 3, 4]) {
    mkdirSync(`${proc}/${pid}`)
    writeFileSync(`${proc}/${pid}/status`, 'VmRSS: 930\nRssAnon: 10\nRssFile: 900\nRssShmem: 20')
    if (pid > 2)
      writeFileSync(`${proc}/${pid}/smaps_rollup`, 'Pss_Anon: 7\nPss_File: 450\nPss_Shmem: 10')
  }
  expect([[1], [1, 2], [3, 4]].map(pids => readProcessMemoryBytes(pids, { proc }) / 1024)).toEqual([
    30, 40, 34,
  ])
  // The size of /dev/shm is counted instead of the shared pages, because both can be the same memory.
  expect(readProcessMemoryBytes([1], { proc, shmBytes: 100 * 1024 }) / 1024).toBe(110)
})
