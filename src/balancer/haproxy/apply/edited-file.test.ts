// @module-tag haproxy
import { readFile, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { afterEach, expect, test } from 'vitest'
import { HaproxyControl } from '../drivers/haproxy-control.ts'
import { ReloadFailedError } from '../config/errors.ts'
import { endAll, rig } from '../../../../test/support/index.ts'
import { until } from '../../../../test/harness/wait.ts'

afterEach(endAll)

const ORDER = { actor: 'operator', causes: [] }

test('apply reverts a manual edit of the file as planned, even with `drift: adopt`', async () => {
  const made = await rig({ drift: 'adopt' })
  const balancer = await made.start()
  await balancer.whenIdle()
  const file = () => readFile(made.config.configPath, 'utf8')
  const ours = await file()
  const mine = ours.replace(/maxconn (\d+)/, 'maxconn 77 # was $1')
  await writeFile(made.config.configPath, mine)
  balancer.wake()
  await until(() => balancer.status().drifts.at(-1)?.outcome === 'kept')
  await balancer.whenIdle()
  const outlook = await balancer.plan()
  expect(outlook).toMatchObject({ method: 'file', before: mine, after: ours })
  const receipt = await balancer.apply(undefined, { ...ORDER, expected: outlook.id })
  expect(receipt?.method).toBe('file')
  expect(await file()).toBe(ours)
  expect(await readFile(`${made.config.configPath}.edited`, 'utf8')).toBe(mine)
  expect(balancer.status().drifts.map(({ outcome }) => outcome)).toEqual(['restored'])
  expect((await balancer.plan()).method).toBe('nothing')
})

test('if HAProxy cannot load a new file, the last file that Muster wrote is restored, not a hand-edited one', async () => {
  let control: HaproxyControl | undefined
  const made = await rig(
    {},
    {
      makeControl: (...parts: ConstructorParameters<typeof HaproxyControl>) =>
        (control = new HaproxyControl(...parts)),
    },
  )
  const balancer = await made.start()
  await balancer.whenIdle()
  await balancer.stop({ keepHaproxy: true })
  const file = () => readFile(made.config.configPath, 'utf8')
  const ours = await file()
  await writeFile(made.config.configPath, `${ours}# mine\n`)
  expect(control?.fileText).toBe(ours)
  const unloadable = `${ours}listen lost\n  bind unix@${join(made.config.runDir, 'nowhere', 'a.sock')}\n`
  await expect(control?.reload(unloadable)).rejects.toThrow(ReloadFailedError)
  expect(await file()).toBe(ours)
})
