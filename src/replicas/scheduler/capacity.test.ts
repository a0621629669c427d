import { describe, expect, test } from 'vitest'
import { makeServiceSpec, type ServiceSpec } from '../../host/supervisor/index.ts'
import { estimateReplicaBytes, computeCapacity } from './capacity.ts'

const GIB = 2 ** 30

describe('the capacity of a host', () => {
  const scale = { min: 1, max: 9, down_after: 1_000 }
  const web = (more: Partial<ServiceSpec> = {}) =>
    makeServiceSpec('web', ['true'], { pool: 'web', hasAutoPort: true, scale, ...more })
  const facts = {
    replicas: 1,
    hasImage: true,
    freeBytes: 8 * GIB,
    totalBytes: 8 * GIB,
    replicaBytes: GIB,
    isFirst: false,
  }

  test('a host takes as many replicas as fit into its memory, after keeping a reserve', () => {
    expect(computeCapacity(web(), facts)).toEqual({ capacity: 7, unschedulable: undefined })
    expect(computeCapacity(web(), { ...facts, freeBytes: 1.2 * GIB })).toEqual({
      capacity: 0,
      unschedulable: 'no-memory',
    })
  })

  test('a memory measurement that is too high does not keep a service down forever', () => {
    expect(
      computeCapacity(web(), { ...facts, replicas: 0, replicaBytes: 99 * GIB, isFirst: true }).capacity,
    ).toBe(1)
  })

  test('a container counts with its full memory limit, even if it uses less', () => {
    expect(estimateReplicaBytes(web({ mem_limit: 2 * GIB }), GIB)).toBe(2 * GIB)
    expect(estimateReplicaBytes(web(), GIB)).toBe(GIB)
  })

  test('max_per_host and a fixed port limit the replicas', () => {
    expect(computeCapacity(web({ scale: { ...scale, max_per_host: 3 } }), facts).capacity).toBe(2)
    expect(computeCapacity(web({ hasAutoPort: false, port: 3000 }), facts)).toEqual({
      capacity: 0,
      unschedulable: 'full',
    })
  })

  test('a host without the image takes no replicas, and gives that as the reason only after the pull failed', () => {
    expect(computeCapacity(web(), { ...facts, hasImage: undefined })).toEqual({
      capacity: 0,
      unschedulable: undefined,
    })
    expect(computeCapacity(web(), { ...facts, hasImage: false })).toEqual({
      capacity: 0,
      unschedulable: 'no-image',
    })
  })
})
