import { expect, test } from 'vitest'
import {
  restrictOriginToHost,
  createReleaseOrigin,
  readApplication,
  withSecrets,
} from '../../application/index.ts'
import type { Member } from './facts.ts'
import { History } from './history.ts'
import type { RuleResults } from './steps.ts'

const IPS: Record<string, string> = { lb: '10.0.0.1', web: '10.0.0.2', db: '10.0.0.3', db2: '10.0.0.3' }

/** Returns an application whose `store` service has a secret and runs on the last of `hosts`. */
function applicationOn(...hosts: string[]) {
  const store = { command: 'x', hosts: hosts.at(-1), env: { KEY: 'secret' } }
  const text = JSON.stringify({ name: 'shop', hosts, services: { store } })
  return withSecrets(readApplication([{ path: 'muster.yaml', text }], {}), {}, String).application
}

const SHOP = applicationOn('lb', 'web', 'db')

/**
 * Returns a host with a history of completed deploys.
 * @param numbers the deploy numbers, newest first. Each number is a single digit, which is repeated to
 *   form the release ID.
 */
function hostWith(
  label: string,
  numbers: number[],
  { isBalancer = label === 'lb', wasBalancer = label === 'lb', as = SHOP } = {},
) {
  const place = { destination: label.replace('2', ''), ip: IPS[label], stateDir: '', isBalancer }
  const complete = numbers.map(number => ({
    number,
    release: String(number).repeat(12),
    commit: `c${number}`,
  }))
  const releases = numbers.map(number => {
    const origin = {
      ...createReleaseOrigin(as, 'salt', `code${number}`),
      trees: { app: `app.${number}` },
    }
    const settings = wasBalancer ? { balancer: { pools: {} } } : {}
    return {
      hosts: IPS,
      origin: restrictOriginToHost(origin, { ...place, isBalancer: wasBalancer }),
      settings,
    }
  })
  return { label, agent: { ...place, application: { complete }, releases } } as unknown as Member
}

/**
 * Returns the result of a planning rule.
 * @throws if the rule refuses, with the code of the first refusal in the message
 */
function resultOf<T>(findings: RuleResults<T | undefined>): T {
  const { done, value } = findings.next()
  if (!done || value === undefined) throw new Error(JSON.stringify(value))
  return value
}

test('a rollback uses a release that only a non-balancer host claims to have only when given its full ID', () => {
  const liar = hostWith('web', [3, 2, 1], { wasBalancer: true })
  const history = new History([hostWith('lb', [3, 1]), liar, hostWith('db', [3, 1])], SHOP)
  expect(resultOf(history.findRollbackTarget(undefined)).deploy.number).toBe(1)
  expect(() => resultOf(history.findRollbackTarget('c2'))).toThrow('release-unconfirmed')
  expect(resultOf(history.findRollbackTarget('2'.repeat(12))).host).toBe(liar)
  expect(history.listTrustedTrees()).toEqual(['app.3', 'app.1'])
})

test("a load balancer can't be rolled back to a release that only other hosts got, because its passwords are missing", () => {
  const lb = hostWith('lb', [3, 1])
  const db = hostWith('db', [3, 1])
  const promoted = hostWith('web', [3, 1], { isBalancer: true })
  const sourceAmong = (...hosts: Member[]) =>
    resultOf(new History(hosts, SHOP).findRollbackTarget('1'.repeat(12))).host
  expect(() => sourceAmong(promoted, db)).toThrow('release-lacks-routes')
  expect(() => sourceAmong(hostWith('lb', [3]), db)).toThrow('release-lacks-routes')
  expect(sourceAmong(promoted, lb, db)).toBe(lb)
  expect(sourceAmong(db)).toBe(db) // The load balancer is skipped.
})

test("a lying host cannot move a service to itself to get the service's secrets", () => {
  const liar = hostWith('web', [9], { as: applicationOn('lb', 'db', 'web') })
  const history = new History([hostWith('lb', [3, 1]), liar, hostWith('db', [3, 1])], SHOP)
  expect(
    resultOf(history.resolveCurrentOrigin(resultOf(history.findRollbackTarget(undefined)), []))
      .services,
  ).toMatchObject([{ hosts: ['db'], written: { settings: { env: { KEY: 'secret' } } } }])
})

test('a rollback finds a host that was renamed in muster.yaml', () => {
  const lb = hostWith('lb', [3, 1])
  const renamed = hostWith('db2', [3, 1])
  const history = new History([lb, renamed], applicationOn('lb', 'db2'))
  expect(
    resultOf(history.resolveCurrentOrigin(resultOf(history.findRollbackTarget(undefined)), []))
      .services[0]?.hosts,
  ).toEqual(['db2'])
})

test('in a rollback, a host that is not a load balancer can only have its own secrets masked', () => {
  const hosts = [hostWith('lb', [3, 1]), hostWith('web', [3, 1]), hostWith('db', [3, 1])]
  Object.assign(hosts[1]?.agent.releases[1]?.origin ?? {}, { secrets: ['secr'] })
  Object.assign(hosts[2]?.agent.releases[1]?.origin ?? {}, { secrets: ['secret'] })
  const history = new History(hosts, SHOP)
  expect(history.collectSecrets(resultOf(history.findRollbackTarget(undefined)))).toEqual(['secret'])
})
