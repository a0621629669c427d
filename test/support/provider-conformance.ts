/** The tests that every provider must pass, against its real source. */
import { expect, test } from 'vitest'
import { until } from '../harness/wait.ts'
import {
  formatAddress,
  Scope,
  silentLog,
  systemClock,
  systemRandom,
} from '../../src/base/tools/index.ts'
import { findRefusalReason, type WantedServer } from '../../src/balancer/pool/index.ts'
import type {
  ServerListing,
  PoolContext,
  Provider,
  RegistryAccess,
} from '../../src/balancer/providers/provider.ts'

export const NO_ACCESS: RegistryAccess = { settings: {}, env: {}, dockerSocket: '/nowhere' }

/** Returns the context for a provider of pool `web`. */
export function poolContext(more: Partial<PoolContext> = {}): PoolContext {
  const deps = { clock: systemClock, random: systemRandom, log: silentLog }
  const pool = { pool: 'web', port: 3000, lastServers: [], isSameList: true, usesTls: false }
  return { ...deps, ...NO_ACCESS, ...pool, findTrustProblem: () => undefined, ...more }
}

/** A provider, and a way to change its source. All servers are in pool `web`. */
export interface ProviderRig {
  readonly provider: Provider
  /** Adds a ready server, and returns its `ip:port`. */
  add(name: string): Promise<string>
  remove(name: string): Promise<void>
  /** Makes the source fail while its servers keep running. Resolves once the provider has noticed. */
  fail(): Promise<void>
  repair(): Promise<void>
}

/**
 * @param open Starts a provider without any servers. Disposing of `scope` must stop everything that
 *   `open` started.
 */
export function providerConformance(name: string, open: (scope: Scope) => Promise<ProviderRig>): void {
  test(`${name}: each new server is reported as part of a complete server list`, async () => {
    await using scope = new Scope()
    const rig = await open(scope)
    const reported = follow(rig.provider)
    const addresses = [await rig.add('first'), await rig.add('second')]
    await reported.untilAlive(addresses)
    const servers = serversIn(rig.provider.list())
    expect(servers.map(findRefusalReason)).toEqual([undefined, undefined])
    expect(servers.map(({ pool, state }) => `${pool} ${state}`)).toEqual(['web ready', 'web ready'])
    expect(serversIn(rig.provider.list())).toEqual(servers)
  })

  test(`${name}: a removed server is reported, and the others stay`, async () => {
    await using scope = new Scope()
    const rig = await open(scope)
    const reported = follow(rig.provider)
    const stays = await rig.add('stays')
    await reported.untilAlive([stays, await rig.add('goes')])
    await rig.remove('goes')
    await reported.untilAlive([stays])
  })

  test(`${name}: no server is removed while the source fails, and updates resume once it recovers`, async () => {
    await using scope = new Scope()
    const rig = await open(scope)
    const reported = follow(rig.provider)
    const first = await rig.add('first')
    await reported.untilAlive([first])
    const before = reported.all.length
    await rig.fail()
    for (const listing of [...reported.all.slice(before), rig.provider.list()])
      if ('unknown' in listing) expect(listing.unknown).not.toBe('')
      else expect(addressesOf(listing, ['alive', 'failed'])).toEqual([first])
    await rig.repair()
    await reported.untilAlive([first, await rig.add('second')])
  })
}

/**
 * Reads the list again only when the provider reports a change, as a load balancer does, so that a
 * missing report fails the test.
 */
function follow(provider: Provider) {
  const all = [provider.list()]
  provider.onChange(() => void all.push(provider.list()))
  const alive = () => addressesOf(all.at(-1) as ServerListing, ['alive']).join()
  const untilAlive = (addresses: readonly string[]) =>
    until(() => alive() === addresses.toSorted().join(), `the list has ${addresses.join(', ')}`)
  return { all, untilAlive }
}

function serversIn(listing: ServerListing): readonly WantedServer[] {
  return 'unknown' in listing ? [] : listing.servers
}

function addressesOf(listing: ServerListing, states: readonly WantedServer['liveness'][]): string[] {
  const servers = serversIn(listing).filter(({ liveness }) => states.includes(liveness))
  return servers.map(formatAddress).sort()
}
