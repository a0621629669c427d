/** The faults of the status check. */
import type { Random } from '../../../src/base/tools/index.ts'
import type { Machine } from '../../harness/machine-tier.ts'
import type { Fault } from '../serf/faults.ts'
import { BACKUP } from './compare.ts'
import type { AppFault, Site } from './site.ts'

interface Drawn {
  readonly site: Site
  readonly server: Machine
  readonly balancer: Machine
}

type Draw = (drawn: Drawn) => Fault

const ofApps =
  (what: string, fault: AppFault, appsOf: (drawn: Drawn) => string[]): Draw =>
  drawn => {
    const apps = appsOf(drawn)
    const set = async (now: AppFault) => apps.forEach(app => drawn.site.setFault(app, now))
    return { what: `${what}: ${apps.join(', ')}`, begin: () => set(fault), end: () => set('') }
  }
const single = ({ server }: Drawn) => [server.name]
const all = ({ site }: Drawn) => site.tier.servers.map(({ name }) => name)

const crash: Draw = ({ site, server }) => ({
  what: `kill -9 the applications of ${server.name}`,
  begin: () => site.signalApps(server, 'KILL'),
})

const freeze: Draw = ({ site, server }) => ({
  what: `freeze the applications of ${server.name}`,
  begin: () => site.signalApps(server, 'STOP'),
  end: () => site.signalApps(server, 'CONT'),
})

const cut =
  (which: 'server' | 'balancer'): Draw =>
  drawn => {
    const { name, host } = drawn[which]
    const { network } = drawn.site.tier.machines
    const fault = {
      what: `link down on ${name}`,
      begin: () => network.cutLink(host),
      end: () => network.healLink(host),
    }
    return which === 'server' ? fault : withBlackout(drawn, fault)
  }

/** Notes the time of a fault in which requests do not reach HAProxy, so that nobody can count them. */
function withBlackout({ site, balancer }: Drawn, { what, begin, end }: Fault): Fault {
  let endBlackout = () => {}
  return {
    what,
    async begin() {
      endBlackout = site.beginBlackout(balancer)
      await begin()
      if (end === undefined) endBlackout()
    },
    ...(end && { end: () => end().then(endBlackout) }),
  }
}

/** Kills agents and applications. The hosts then refuse connections. */
function killHosts(site: Site, servers: readonly Machine[]): Omit<Fault, 'what'> {
  return {
    async begin() {
      for (const server of servers) await site.tier.kill(server, 'agent')
      for (const server of servers) await site.signalApps(server, 'KILL')
    },
    end: async () => servers.forEach(server => site.startAgent(server)),
  }
}

const allDown: Draw = ({ site }) => ({
  what: 'kill -9 the agents and applications of all servers',
  ...killHosts(site, site.tier.servers),
})

const drainAndSwitchOff: Draw = ({ site, balancer }) => {
  const server = site.tier.servers.at(-1) as Machine // web-1 has the only server of the blog
  return {
    what: `drain ${server.name}, and switch it off`,
    async begin() {
      await site.tier.askOn(balancer, 'drain', server.name, '--reason', 'moving racks')
      await site.tier.cutPower(server)
    },
    async end() {
      await site.tier.boot(server)
      await site.tier.askOn(balancer, 'drain', '--undo', server.name)
    },
  }
}

const stopAgent =
  (signal: 'KILL' | 'STOP'): Draw =>
  ({ site, balancer }) => {
    let bringBack = () => Promise.resolve()
    return {
      what: `kill -${signal} the agent of ${balancer.name}`,
      begin: async () => void (bringBack = await site.stopAgent(balancer, signal)),
      end: () => bringBack(),
    }
  }

const killServerAgent: Draw = ({ site, server }) => ({
  what: `kill -KILL the agent of ${server.name}`,
  begin: () => site.tier.kill(server, 'agent'),
  end: async () => site.startAgent(server),
})

const killHaproxy: Draw = drawn =>
  withBlackout(drawn, {
    what: `kill -KILL HAProxy on ${drawn.balancer.name}`,
    begin: () => drawn.site.tier.kill(drawn.balancer, 'haproxy'),
  })

const freezeHaproxy: Draw = drawn =>
  withBlackout(drawn, {
    what: `kill -STOP HAProxy on ${drawn.balancer.name}`,
    begin: () => drawn.site.tier.kill(drawn.balancer, 'haproxy', 'STOP'),
    end: () => drawn.site.tier.kill(drawn.balancer, 'haproxy', 'CONT'),
  })

const reload: Draw = ({ site, balancer }) => ({
  what: `reload HAProxy on ${balancer.name}`,
  begin: async () => void (await site.tier.askOn(balancer, 'apply', '--reload')),
})

const calm: Draw = () => ({ what: 'nothing', begin: () => Promise.resolve() })

/** The second fault ends first. */
const both =
  (drawFirst: Draw, drawSecond: Draw): Draw =>
  drawn => {
    const [first, second] = [drawFirst(drawn), drawSecond(drawn)]
    return {
      what: `${first.what}; ${second.what}`,
      begin: () => first.begin().then(second.begin),
      async end() {
        await second.end?.()
        await first.end?.()
      },
    }
  }

const allErrors = ofApps('502', 'errors', all)

const FAULTS: readonly Draw[] = [
  crash,
  freeze,
  ofApps('502', 'errors', single),
  allErrors,
  ofApps('502', 'errors', () => ['blog']),
  ofApps('requests hang', 'hangs', single),
  ofApps('requests hang', 'hangs', all),
  cut('server'),
  cut('balancer'),
  allDown,
  both(
    ofApps('checks fail', 'is-sick', () => [BACKUP]),
    allDown,
  ),
  drainAndSwitchOff,
  stopAgent('KILL'),
  stopAgent('STOP'),
  both(stopAgent('KILL'), allErrors),
  killServerAgent,
  killHaproxy,
  freezeHaproxy,
  reload,
  both(allErrors, reload),
  calm,
]

/** Yields faults for ever. Each kind comes once before any comes again, so a run of 30 minutes has all. */
export function* drawFaults(site: Site, random: Random): Generator<Fault> {
  const take = <T>(items: T[]) => items.splice(random.below(items.length), 1)[0] as T
  for (;;)
    for (const left = [...FAULTS]; left.length > 0; ) {
      const { servers, balancers } = site.tier
      yield take(left)({ site, server: take([...servers]), balancer: take([...balancers]) })
    }
}
