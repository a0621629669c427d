import * as fc from 'fast-check'
import { expect, test } from 'vitest'
import { SlotMap } from './layout.ts'

test('a server keeps its slot, and gets the same slot back when it returns, unless another server has taken it', () => {
  const slots = new SlotMap(3)
  const assign = (endpoint: string) => {
    slots.assign(endpoint)
    return slots.slotOf(endpoint)?.number
  }
  expect([assign('a'), assign('b'), assign('a')]).toEqual([1, 2, 1])
  slots.release('a')
  expect(assign('c')).toBe(3) // Slot 3 has been free for longer than slot 1.
  expect(assign('a')).toBe(1)
})

test('when a hundred servers join a pool with 20 slots, slots are added only twice', () => {
  const slots = new SlotMap(20)
  const sizes = new Set([20])
  for (let n = 0; n < 100; n++) {
    slots.assign(`s${n}`)
    slots.growIfNeeded()
    sizes.add(slots.slots.length)
  }
  expect(sizes.size).toBe(3)
  expect(slots.freeCount).toBeGreaterThanOrEqual(25)
})

test('two servers never share a slot', async () => {
  const step = fc.tuple(fc.constantFrom('occupy', 'release', 'adopt'), fc.integer({ min: 1, max: 9 }))
  await fc.assert(
    fc.property(fc.array(step), steps => {
      const slots = new SlotMap(2)
      for (const [kind, n] of steps) {
        if (kind === 'occupy') slots.assign(`s${n}`)
        else if (kind === 'release') slots.release(`s${n}`)
        else slots.adopt(n, `s${n}`)
      }
      const occupants = slots.slots.flatMap(({ occupant }) => occupant ?? [])
      expect(new Set(occupants).size).toBe(occupants.length)
      expect(slots.slots.length - slots.freeCount).toBe(occupants.length)
      expect(slots.slots.map(({ number }) => number)).toEqual(slots.slots.map((_, i) => i + 1))
    }),
  )
})

test("a pool of 5,000 servers has enough spare slots for a rollout's surge, but not many more", () => {
  const slots = new SlotMap(20)
  const fill = (count: number) => {
    for (let n = 0; n < count; n++) slots.assign(`s${n}`)
    slots.growIfNeeded()
    return slots.slots.length
  }
  const size = fill(5_000)
  expect(size).toBeLessThanOrEqual(7_000)
  expect(fill(6_250)).toBe(size)
})
