import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { cpus, tmpdir, totalmem } from 'node:os'
import { join } from 'node:path'
import { expect, onTestFinished, test } from 'vitest'
import { readCpu, readMemory } from './usage.ts'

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

test('a container with limits is measured against them', () => {
  const cgroup = cgroupWith({ 'cpu.max': '50000 100000', 'memory.max': '1000' })
  expect(readCpu(cgroup)).toEqual({ usedMs: 7, cores: 0.5 })
  expect(readMemory(cgroup)).toEqual({ usedBytes: 600, totalBytes: 1000 })
})

test('a container without limits shows its host', () => {
  const cgroup = cgroupWith({ 'cpu.max': 'max 100000', 'memory.max': 'max' })
  expect(readCpu(cgroup).cores).toBe(cpus().length)
  expect(readMemory(cgroup).totalBytes).toBe(totalmem())
})
