import { expect, test } from 'vitest'
import { emptyShare } from '../placement/index.ts'
import { DeployNumbers } from './deploy-numbers.ts'

const heardOf = (deploy: number) => [emptyShare({ deploy, took: 1 })]

test('a new host is not outdated by earlier deploys, but by one that it misses soon after its start', () => {
  const numbers = new DeployNumbers(undefined, 100_000) // its clock is behind
  numbers.hear(heardOf(500), 101_000)
  expect(numbers.forPlacement().isOutdated).toBe(false)
  numbers.hear(heardOf(510), 110_000)
  expect(numbers.forPlacement().isOutdated).toBe(true)
  expect(new DeployNumbers(numbers.saved(), 900_000).forPlacement().isOutdated).toBe(true)
  numbers.take(numbers.present(120_000), 120_000)
  expect(numbers.forPlacement().isOutdated).toBe(false)
})

test('a host that was away in the middle of a restart has missed the deploys after that', () => {
  const numbers = new DeployNumbers({ took: 100, complete: 100 }, 200_000)
  numbers.hear(heardOf(300), 400_000)
  numbers.take(200, 400_000)
  expect(numbers.forPlacement().isOutdated).toBe(true)
})

test('a forged number makes no host outdated, and ends no deploy', () => {
  const numbers = new DeployNumbers({ took: 100, complete: 100, isDeploying: true }, 200_000)
  numbers.hear(heardOf(2 ** 32), 200_000)
  numbers.finish(2 ** 40, 200_000)
  expect(numbers.forPlacement()).toEqual({ isOutdated: false, isDeploying: true, deploy: 100, took: 0 })
})
