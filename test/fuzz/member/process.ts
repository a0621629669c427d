/**
 * Runs the hostile member in a separate process, because building a large message takes seconds, and
 * that time must not be mistaken for an unresponsive agent.
 */
import { once } from 'node:events'
import { seededRandom } from '../../../src/base/tools/index.ts'
import { type Attack, type HostileConfig, HostileMember } from './hostile-member.ts'

export interface AttackOrder extends Omit<HostileConfig, 'random'> {
  readonly seed: number
  readonly attacks: readonly Attack[]
}

process.on('disconnect', () => process.exit())
const [{ seed, attacks, ...config }] = (await once(process, 'message')) as [AttackOrder]
const member = await HostileMember.start({ ...config, random: seededRandom(seed) })
process.on('message', () => process.send?.(member.counts))
process.send?.('started')
for (const attack of attacks) void member.attack(attack)
