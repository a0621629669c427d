/** `muster restart --everywhere` does not depend on its command. test/slow/deploys.test.ts has the bad versions. */
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import { MUSTER } from '../../lab/harness/programs.ts'
import {
  askMany,
  loadOn,
  LONG_TIMEOUT_CHECK,
  Tier,
  type TierAgent,
  untilReady,
  verdictOn,
} from '../../lab/harness/tier.ts'
import { eventually, until } from '../../lab/harness/wait.ts'

const cluster = { encrypt: Buffer.alloc(32, 6).toString('base64') }
const NAMES = ['web-2', 'web-3', 'web-4']

/**
 * Starts a balancer and three servers, and puts version 2 in place. A server names its version in each answer.
 * Version 2 starts on web-3 only after `openGate`, so a deploy waits there.
 */
async function standUp(tier: Tier) {
  const [app, gate] = [join(tier.directory, 'app.sh'), join(tier.directory, 'gate')]
  const start = (version: string) =>
    `SERVER_NAME=$SERVER_NAME-${version} exec ${process.execPath} ${tier.webapp}`
  writeFileSync(app, start('v1'))
  const lb = tier.balancer(cluster, {}, LONG_TIMEOUT_CHECK)
  const webs = NAMES.map((name, index) => {
    const { web } = tier.services(name, index + 2) as { web: object }
    return tier.muster(name, index + 2, {
      cluster: { ...cluster, join: [tier.gossip(1)] },
      services: { web: { ...web, command: ['sh', app] } },
    })
  })
  await untilReady(lb, NAMES)
  for (const web of webs) await until(async () => (await web.status()).members.alive === 4)
  writeFileSync(
    app,
    `while [ $SERVER_NAME = web-3 -a ! -e ${gate} ]; do sleep 0.1; done; ${start('v2')}`,
  )
  return {
    lb,
    webs: webs as [TierAgent, TierAgent, TierAgent],
    openGate: () => writeFileSync(gate, ''),
  }
}

async function deployUntil(tier: Tier, name: string, agent: TierAgent, words: string) {
  const argv = ['restart', 'web', '--everywhere', '--socket', agent.socket]
  const command = tier.run(name, [process.execPath, MUSTER, ...argv])
  await eventually(
    () => command.output,
    output => output.includes(words),
  )
  return command
}

test('all hosts get the new version and no request is lost, although the command is killed in the middle', async () => {
  await using tier = await Tier.open()
  const { lb, webs, openGate } = await standUp(tier)
  const load = loadOn(tier)

  const killed = await deployUntil(tier, 'killed', webs[0], 'web-2: ready; watching it')
  await tier.signal('killed', 'KILL')
  await killed.exited
  const follower = await deployUntil(tier, 'follower', webs[2], 'web-3: ')
  expect(follower.output).toMatch(/^a deploy of web runs already: \S+ began it on web-2/)
  await tier.signal('follower', 'INT') // so that it makes no second deploy
  expect(await follower.exited).toBe(1)
  openGate()

  const history = await eventually(
    () => tier.ask(webs[0], 'history', '--kind', 'command'),
    text => /done.*restart web --everywhere/.test(text),
  )
  const { lost, doubled, unknown, posts } = await verdictOn(tier, load)
  expect({ lost, doubled, unknown }).toEqual({ lost: 0, doubled: 0, unknown: 0 })
  expect(posts).toBeGreaterThan(0)
  expect(await askMany(tier.site, 60)).toEqual(['web-2-v2', 'web-3-v2', 'web-4-v2'])
  expect(history.match(/restart web(?! --)/g)).toHaveLength(1)
  expect(await tier.ask(lb, 'history', '--kind', 'command')).toMatch(/begun.*restart web --everywhere/)
})

test('if the agent that runs a deploy is killed, the command and the history say how far it came', {
  tags: 'long',
}, async () => {
  await using tier = await Tier.open()
  const { lb, webs, openGate } = await standUp(tier)
  const command = await deployUntil(tier, 'command', webs[0], 'web-3: ')
  await tier.signal('web-2', 'KILL')
  await webs[0].process.exited
  const next = tier.startAgain('web-2', 2)

  expect(await command.exited).toBe(1)
  expect(command.output).toMatch(
    /web-2 was killed.*1 of 3 hosts done\n.*web-3 is not known\n.*still runs there: web-4\n/,
  )
  const howFar = '1 of 3 hosts done; it was at web-3. To finish it: muster restart web --everywhere'
  expect(await tier.ask(next, 'history')).toContain(`its agent was killed; ${howFar}`)
  await until(async () =>
    (await tier.ask(lb, 'history')).includes(`its agent no longer reports; ${howFar}`),
  )

  openGate()
  await untilReady(lb, NAMES)
  const stopped = await deployUntil(tier, 'stopped', next, 'watching it')
  await tier.signal('web-2', 'TERM')
  expect(await stopped.exited).toBe(1)
  expect(stopped.output).toContain('the agent of web-2 has stopped. The deploy has ended with it')
})
