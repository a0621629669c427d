/** Tests a volume that is too large for a second copy on its host's disk (S78). */
import { execFileSync } from 'node:child_process'
import { expect, onTestFinished, test } from 'vitest'
import { DeployTier } from '../../harness/deploy-tier.ts'
import { shellIn } from '../../support/volume-host.ts'

test('a restore chooses the direct backup over an older local one, and so does the loss of the host', async () => {
  await using fleet = await DeployTier.open([1, 2])
  const stateOf = (host: number) => `${fleet.tier.directory}/host-${host}/s`
  const muster = async (...args: string[]) => {
    const { status, output } = await fleet.muster('photos', args)
    expect(status, output).toBe(0)
    return output
  }
  await fleet.machines.cutPower(2)
  execFileSync('mount', ['-t', 'tmpfs', '-o', 'size=400m,mode=755', 'tmpfs', stateOf(2)])
  onTestFinished(() => void execFileSync('sh', ['-c', 'umount --lazy "$0" || :', stateOf(2)]))
  await fleet.boot(2)
  const worker = {
    command: 'sleep 600',
    data: true,
    restart: { stable: '1s' },
    hosts: fleet.destination(2),
  }
  fleet.configure('photos', [1, 2], { worker })
  fleet.commit('photos', 'v1')
  await muster('deploy', '--canary-time', '0')
  const inVolume = (host: number, script: string) =>
    shellIn(`${stateOf(host)}/apps/photos/data`)(script)
  inVolume(2, 'echo small >page')
  await muster('backup')

  const digest = inVolume(2, 'head -c 150M /dev/urandom >video; echo large >page; cksum *')
  const [row = ''] = /^\w+ +DATA_DIR .*/m.exec(await muster('backup')) ?? []
  expect(row).toMatch(new RegExp(`150 MiB +${fleet.tier.ip(1)} +backup$`))
  expect((await fleet.muster('photos', ['restore'])).output).toContain(
    `from the snapshot ${row.slice(0, 8)}`,
  )
  expect(await muster('status')).toMatch(/DATA_DIR .* ago on another host/)

  await fleet.machines.cutPower(2)
  execFileSync('umount', ['--lazy', stateOf(2)])
  await muster('restore', '--from', fleet.tier.ip(2), '--yes')
  expect(inVolume(1, 'cksum *')).toBe(digest)
})
