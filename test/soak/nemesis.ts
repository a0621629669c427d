import { rmSync } from 'node:fs'
import { setTimeout as pause } from 'node:timers/promises'
import { JobQueue, type Random, seededRandom } from '../../src/base/tools/index.ts'
import { type Act, EDITS, type Edit, type History } from './history.ts'
import type { Host } from './host.ts'
import { DETECTION_MS } from './judge.ts'
import { hasRun, missingEdits, needsCompleteEdit } from './judge-ledger.ts'
import type { Orders } from './orders.ts'
import { APPLICATIONS, type Site } from './laptop.ts'
import { commit, muster, upgradeMuster } from '../booted/laptop.ts'
import { sh } from '../booted/shell.ts'
import { USUAL_RATE, type Visitors } from './visitors.ts'

type Step = (random: Random) => Promise<unknown>

/**
 * Injects the faults and plays the operator. The name comes from Jepsen. The acts are grouped into
 * *lanes* that run concurrently, so acts overlap. All faults that take out a whole host are in the same
 * lane, so that one load balancer and two other hosts always remain.
 */
export class Nemesis {
  /** The hosts that are powered off or frozen. */
  readonly away = new Set<Host>()
  readonly #site: Site
  readonly #hosts: readonly Host[]
  readonly #history: History
  readonly #say: (line: string) => void
  /** The active faults that can make a command fail. */
  readonly #disturbing = new Set<Promise<unknown>>()
  /** Faults that can make a command fail wait for this promise, which protects a retry or an edit. */
  #spared: Promise<unknown> = Promise.resolve()
  /**
   * Keeps edits, upgrades and key rotations from overlapping. Other deploys may overlap with an edit.
   */
  readonly #turns = new JobQueue()
  #count = 0

  constructor(site: Site, history: History, say: (line: string) => void) {
    this.#site = site
    this.#hosts = [...site.balancers, ...site.servers]
    this.#history = history
    this.#say = say
  }

  /**
   * Runs until the signal aborts and all faults have ended. The seed determines the acts in each lane,
   * but not exactly how they overlap.
   */
  async run(seed: number, visitors: Visitors, orders: Orders, signal: AbortSignal): Promise<void> {
    const good: Step = random => {
      const application = chosen(APPLICATIONS, random)
      return this.#insist(() => this.deploy(application))
    }
    const bad = (flaw: string) => (random: Random) => this.deploy(chosen(APPLICATIONS, random), flaw)
    const lanes: Step[][] = [
      [
        random => this.#disturb(() => this.#cutPower(random)),
        random => this.#disturb(() => this.#split(random)),
        random => this.#disturb(() => this.#freeze(random)),
      ],
      [
        random => this.#spared.then(() => this.#hang(random)),
        random => this.#surge(random, visitors),
        random => this.#losePackets(random),
      ],
      [random => this.#disturb(() => this.#fillDisk(random)), random => this.#jumpClock(random)],
      [
        good,
        good,
        good,
        bad('-crash'),
        bad('-errors'),
        () => this.#turns.run(() => this.#changeKey()),
        () => this.#turns.run(() => this.#upgrade()),
      ],
    ]
    await Promise.all([
      ...lanes.map((steps, lane) => runLane(steps, seededRandom(seed + lane), signal)),
      this.#runEdits(orders, seededRandom(seed + lanes.length), signal),
    ])
    await this.#upgrade() // a short run may not have included an upgrade
    await this.#insist(() => orders.deploy())
    // Faults may have disrupted every attempt at some kind of edit.
    for (const kind of missingEdits(this.#history)) {
      await orders.edit(kind)
      await orders.deploy()
    }
    // The guide says that a skipped host needs one more deploy. Everything else must recover without an
    // operator.
    for (const application of APPLICATIONS) {
      const deploys = this.#history.acts.filter(
        act => act.application === application && !act.version?.includes('-'),
      )
      const last = deploys.slice(deploys.findLastIndex(({ status }) => status === 0))
      if (last.some(({ hosts }) => hosts.length > 0)) await this.#insist(() => this.deploy(application))
    }
  }

  /** Deploys a new version, skipping the hosts in `away`, and returns the exit status. */
  async deploy(application: string, flaw = '', kind: Act['kind'] = 'deploy'): Promise<number> {
    const version = `${++this.#count}${flaw}`
    await commit(application, version)
    const skips = [...this.away].flatMap(({ ip }) => ['--skip', ip])
    const hosts = [...this.away].map(({ name }) => name)
    return await this.#command({ kind, hosts, application, version }, 'deploy', ...skips)
  }

  /**
   * Repeatedly runs all kinds of edit in a random order. Each command starts while all hosts are
   * working, but faults still disrupt most edits. If too few edits have completed, new faults therefore
   * wait until the current edit has finished.
   */
  async #runEdits(orders: Orders, random: Random, signal: AbortSignal): Promise<void> {
    const startMs = Date.now()
    const runEdit = (kind: Edit['kind']) => {
      const ended = orders.edit(kind)
      if (needsCompleteEdit(this.#history.ledger, (Date.now() - startMs) / 60_000))
        this.#spared = Promise.all([this.#spared, ended])
      return ended
    }
    const begin = async <T>(command: () => Promise<T>) => {
      do await pause(5_000)
      while (this.#disturbing.size > 0)
      return await this.#turns.run(command)
    }
    for (let left: Edit['kind'][] = []; !signal.aborted;) {
      if (left.length === 0) left = [...EDITS]
      const edit = await begin(() => runEdit(chosen(left, random)))
      if (hasRun(edit)) left = left.filter(kind => kind !== edit.kind)
      if (edit.status !== 0) await begin(() => orders.deploy())
    }
  }

  async #upgrade(): Promise<void> {
    // Upgrade only once, because the memory use of an agent that keeps being replaced would prove
    // nothing.
    if (this.#history.acts.some(({ kind, status }) => kind === 'upgrade' && status === 0)) return
    upgradeMuster()
    await this.#insist(() => this.deploy('shop', '', 'upgrade'))
  }

  async #changeKey(): Promise<void> {
    await this.#insist(() => this.#command({ kind: 'key-change', hosts: [] }, 'keys', '--rotate'))
  }

  /**
   * Runs a command, and if it fails, retries it after the faults have ended. Some fault is active most
   * of the time, so only the retry shows the judge whether the command works at all.
   */
  async #insist(command: () => Promise<number>): Promise<void> {
    if ((await command()) === 0) return
    const retry = Promise.all(this.#disturbing)
      .then(() => pause(DETECTION_MS + 1_000))
      .then(command)
    this.#spared = Promise.all([this.#spared, retry])
    await retry
  }

  /**
   * Injects a fault that can make a command fail, after waiting for any protected command to finish.
   */
  async #disturb(fault: () => Promise<void>): Promise<void> {
    // Another command may become protected during the wait.
    for (let awaited; awaited !== this.#spared;) await (awaited = this.#spared)
    const ended = fault()
    this.#disturbing.add(ended)
    await ended
    this.#disturbing.delete(ended)
  }

  async #command(act: Omit<Act, 'startMs' | 'endMs'>, ...args: string[]): Promise<number> {
    const startMs = Date.now()
    const what = [act.kind, act.application, act.version].join(' ').trim()
    this.#say(`${what} begins`)
    const { status, output } = await muster(act.application ?? 'shop', ...args)
    this.#history.acts.push({ ...act, startMs, endMs: Date.now(), status })
    this.#say(
      `${what} ends with status ${status}${status === 0 ? '' : `\n${output.replaceAll(/^/gm, '    | ')}`}`,
    )
    return status
  }

  async #cutPower(random: Random): Promise<void> {
    const host = chosen(this.#hosts, random)
    this.away.add(host)
    await this.#fault('power-loss', [host], async () => {
      await host.cutPower()
      await someTime(random)
      await host.boot()
    })
    this.away.delete(host)
  }

  /**
   * Partitions one host, or a load balancer together with a server, from the other hosts. Clients and
   * the operator can still reach every host.
   */
  async #split(random: Random): Promise<void> {
    const balancer = chosen(this.#site.balancers, random)
    const server = chosen(this.#site.servers, random)
    const side = chosen([[balancer], [server], [balancer, server]], random)
    const [here, there] = [side, this.#hosts.filter(host => !side.includes(host))].map(
      hosts => `{ ${hosts.map(({ name }) => `"${name}"`).join()} }`,
    )
    const rules = `iifname ${here} oifname ${there} drop; iifname ${there} oifname ${here} drop`
    await this.#fault('split', side, () => withRules('split', rules, random))
  }

  /**
   * Pauses a host, as a hypervisor does. If the host is a server, half of the time its kernel stays
   * reachable and keeps accepting connections.
   */
  async #freeze(random: Random): Promise<void> {
    const host = chosen(this.#hosts, random)
    const isSilent = random.below(2) === 0 || this.#site.balancers.includes(host)
    this.away.add(host)
    await this.#fault('freeze', [host], async () => {
      host.setFrozen(true)
      if (isSilent) await sh(`ip link set ${host.name} nomaster`)
      await someTime(random)
      if (isSilent) await sh(`ip link set ${host.name} master site`)
      host.setFrozen(false)
    })
    this.away.delete(host)
  }

  async #losePackets(random: Random): Promise<void> {
    const host = chosen(this.#hosts, random)
    const percent = chosen([1, 3, 5], random)
    const rules = ['iifname', 'oifname'].map(
      way => `${way} "${host.name}" numgen random mod 100 < ${percent} drop`,
    )
    await this.#fault('packet-loss', [host], () => withRules('loss', rules.join('; '), random))
  }

  /**
   * Kills each web replica once while it has open requests. In `run`, this happens too rarely to rely
   * on.
   */
  async crashReplicas(): Promise<void> {
    for (const host of this.#site.servers)
      for (const { service, pid } of await host.replicas()) {
        const crash = async () => {
          await host.sh(`kill -USR2 ${pid}; sleep 5; kill -KILL ${pid}`)
        }
        if (service === 'web') await this.#fault('hang', [host], crash, { pid })
      }
  }

  /**
   * Makes a replica hang until Muster stops it. The fault is recorded as lasting at most ten minutes,
   * so the replica's later failures have no excuse.
   */
  async #hang(random: Random): Promise<void> {
    const host = chosen(this.#site.servers, random)
    const replicas = () => host.replicas().catch(() => []) // the host may be powered off
    const pid = (await replicas()).find(({ service }) => service === 'web')?.pid
    if (pid === undefined || this.away.has(host)) return
    const hang = async () => {
      await host.sh(`kill -USR2 ${pid}`).catch(() => undefined) // the process may have just exited
      for (
        let seconds = 0;
        seconds < 600 && (await replicas()).some(replica => replica.pid === pid);
        seconds += 2
      )
        await pause(2_000)
    }
    await this.#fault('hang', [host], hang, { pid })
  }

  async #surge(random: Random, visitors: Visitors): Promise<void> {
    visitors.rate = 6 * USUAL_RATE
    await this.#fault('surge', [], () => someTime(random))
    visitors.rate = USUAL_RATE
  }

  async #fillDisk(random: Random): Promise<void> {
    const host = chosen(this.#hosts, random)
    await this.#fault('full-disk', [host], async () => {
      await sh(`cat /dev/zero >${host.disk}/ballast || :`)
      await someTime(random)
      rmSync(`${host.disk}/ballast`)
    })
  }

  async #jumpClock(random: Random): Promise<void> {
    const host = chosen(this.#hosts, random)
    const offset = chosen(['+90', '-90', '+2h', '-2h'], random)
    await this.#fault('clock-jump', [host], async () => {
      this.#say(`the clock of ${host.name} is at ${offset}`)
      await host.setClock(offset)
      await someTime(random)
      await host.setClock('+0')
    })
  }

  async #fault(
    kind: Act['kind'],
    hit: readonly Host[],
    work: () => Promise<void>,
    more: Pick<Act, 'pid'> = {},
  ): Promise<void> {
    const startMs = Date.now()
    const hosts = hit.map(({ name }) => name)
    this.#say(`${[kind, ...hosts].join(' ')} begins`)
    await work()
    this.#history.acts.push({ kind, hosts, startMs, endMs: Date.now(), ...more })
    this.#say(`${[kind, ...hosts].join(' ')} ends`)
  }
}

/** Repeatedly runs all the steps in a random order, with pauses of 15 to 60 s between them. */
async function runLane(steps: readonly Step[], random: Random, signal: AbortSignal): Promise<void> {
  for (const left: Step[] = []; ;) {
    await pause(15_000 + random.below(45_000), undefined, { signal }).catch(() => undefined)
    if (signal.aborted) return
    if (left.length === 0) left.push(...steps)
    await left.splice(random.below(left.length), 1)[0]?.(random)
  }
}

/** Applies nftables rules to the traffic between the hosts for a random period. */
async function withRules(table: string, rules: string, random: Random): Promise<void> {
  await sh(
    `nft 'table bridge ${table} { chain forward { type filter hook forward priority 0; ${rules}; }; }'`,
  )
  await someTime(random)
  await sh(`nft delete table bridge ${table}`)
}

function chosen<T>(items: readonly T[], random: Random): T {
  return items[random.below(items.length)] as T
}

function someTime(random: Random): Promise<void> {
  return pause(3_000 + random.below(42_000))
}
