/**
 * The test that every registry must pass, with the real registry and a real load balancer under load.
 */
import { expect, test } from 'vitest'
import type { TierHosts } from '../harness/namespaces.ts'
import {
  sentencesIn,
  askMany,
  loadOn,
  LONG_TIMEOUT_CHECK,
  poolOf,
  Tier,
  type TierAgent,
  verdictOn,
} from '../harness/tier.ts'
import { eventually } from '../harness/wait.ts'

/** A running registry. Its servers run the sample application as `web-N`, as started by `Tier.web`. */
export interface RegistryRig {
  /** The `from` setting of the pool `web`. */
  readonly from: object
  /** The `providers` section of the load balancer's configuration. */
  readonly providers?: object
  /** Starts and registers the server `web-N`, where N is 2 to 5. Returns its `ip:port`. */
  add(number: number): Promise<string>
  /**
   * Takes the server out of rotation through the registry's own mechanism, and leaves it running.
   * Undefined if the registry has no such mechanism.
   */
  drain?(number: number): Promise<void>
  /** Deregisters the server. It keeps running until `stop`, unless an orchestrator stops it. */
  remove(number: number): Promise<void>
  /** Kills the server, if it is still running. */
  stop(number: number): Promise<void>
  /** Kills the registry with SIGKILL. The servers keep running. */
  kill(): Promise<void>
  /** Restarts the registry at the same address, without its data. */
  startEmpty(): Promise<void>
  /** Registers a running server again. Undefined if the orchestrator can't adopt a running server. */
  listAgain?(number: number): Promise<void>
}

interface ConformanceOptions {
  /** Default: no tags. */
  readonly tags?: string[]
  /** Default: loopback addresses. */
  readonly hosts?: () => Promise<TierHosts>
}

/** @param open Starts the registry without any servers. The registry must stop when the tier does. */
export function registryConformance(
  name: string,
  open: (tier: Tier) => Promise<RegistryRig>,
  { tags = [], hosts }: ConformanceOptions = {},
): void {
  test(`${name}: no request is lost when servers are added, drained and removed, or when the registry restarts empty`, {
    tags,
  }, async () => {
    await using tier = await Tier.open(await hosts?.())
    const rig = await open(tier)
    const addresses = new Map<number, string>()
    const add = async (number: number) => void addresses.set(number, await rig.add(number))
    await add(2)
    let balancer = tier.balancer({}, { providers: rig.providers ?? {} }, undefined, {
      pools: { web: { check: LONG_TIMEOUT_CHECK, from: rig.from } },
    })
    const untilInTraffic = async (...numbers: number[]) => {
      await untilServing(
        balancer,
        numbers.map(number => addresses.get(number) ?? ''),
      )
      await eventually(
        () => askMany(tier.site),
        names => names.join() === numbers.map(number => `web-${number}`).join(),
      )
    }
    await untilInTraffic(2)
    const load = loadOn(tier)

    await add(3)
    await add(4)
    await untilInTraffic(2, 3, 4)
    await (rig.drain === undefined ? rig.remove(2) : rig.drain(2))
    await untilInTraffic(3, 4)
    if (rig.drain !== undefined) await rig.remove(2)
    await eventually(
      () => poolOf(balancer),
      pool => pool.length === 2,
    )
    await rig.stop(2)
    expect((await balancer.status()).balancer?.haproxy.reloads).toBe(0)

    await rig.kill()
    const silent = /pool web has been unable to use .* The last good list stays active, with 2 servers/
    await untilAlert(balancer, silent)
    await tier.signal('lb', 'KILL')
    await balancer.process.exited
    balancer = tier.startAgain('lb', 1)
    await untilAlert(balancer, silent)
    await untilInTraffic(3, 4)

    await rig.startEmpty()
    // An orchestrator that lost its data doesn't know the service, and returns an error instead of an
    // empty list.
    await untilAlert(
      balancer,
      /keeps 2 previously listed servers|(404|no service named|no leader|not a swarm).* with 2 servers/,
    )
    await untilInTraffic(3, 4)
    if (rig.listAgain !== undefined) for (const number of [3, 4]) await rig.listAgain(number)
    await add(5)
    await eventually(
      () => askMany(tier.site),
      names => names.includes('web-5'),
    )
    expect(await verdictOn(tier, load)).toMatchObject({ lost: 0, doubled: 0, unknown: 0 })
  })
}

/** Waits until exactly the servers with these addresses are in rotation. */
export async function untilServing(balancer: TierAgent, addresses: readonly string[]): Promise<void> {
  await eventually(
    () => poolOf(balancer),
    pool => {
      const serving = pool.filter(({ state }) => state === 'ready' || state === 'up')
      return (
        serving
          .map(({ address }) => address)
          .sort()
          .join() === addresses.toSorted().join()
      )
    },
  )
}

export async function untilAlert(balancer: TierAgent, wanted: RegExp): Promise<void> {
  await eventually(
    async () => sentencesIn(await balancer.status()),
    alerts => alerts.some(alert => wanted.test(alert)),
  )
}
