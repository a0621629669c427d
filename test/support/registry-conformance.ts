/** The test that each registry must pass: the real system behind a real balancer, under load. */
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

/** A running registry. Its servers are the sample application with the name `web-N`, as `Tier.web` starts it. */
export interface RegistryRig {
  /** The `from` of pool `web`. */
  readonly from: object
  /** The section `providers` of the balancer. */
  readonly providers?: object
  /** Starts the server `web-N`, and lists it. N is 2 to 5. @returns its `ip:port` */
  add(number: number): Promise<string>
  /** Takes the server out of the traffic in the registry's own way, and lets it run. Undefined: there is no way. */
  drain?(number: number): Promise<void>
  /** Takes the server out of the list. It runs until `stop`, unless an orchestrator stops it. */
  remove(number: number): Promise<void>
  /** Kills the server, if it still runs. */
  stop(number: number): Promise<void>
  /** Kills the registry with SIGKILL. The servers go on. */
  kill(): Promise<void>
  /** Starts the registry again at its address, without its data. */
  startEmpty(): Promise<void>
  /** Lists a server again that still runs. Undefined: the orchestrator cannot take a running server back. */
  listAgain?(number: number): Promise<void>
}

interface ConformanceOptions {
  /** Default: no tags. */
  readonly tags?: string[]
  /** Default: loopback addresses. */
  readonly hosts?: () => Promise<TierHosts>
}

/** @param open starts the registry without servers. It must end with the tier */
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
    // An orchestrator without its data does not know the service. That is an error, and no empty list.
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

/** Waits until exactly the servers with these addresses take requests. */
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
