/** Runs the commands that Muster prints, on volumes that already have data. */
import { execFileSync } from 'node:child_process'
import { cpSync, readFileSync } from 'node:fs'
import { expect, test } from 'vitest'
import { ACCEPT } from '../../support/accepting.ts'
import { folderWith } from '../../support/folder-with.ts'
import { application, fleet, NODE, onSecond, PGDATA, sh, useDataSite } from './data-site.ts'

useDataSite()

const SLOW = { tags: 'slow' }
const notes = (more: object) => ({
  image: 'notes:1',
  port: 80,
  ready: { tcp: true },
  ...onSecond(),
  ...more,
})

/** Runs the export that a message suggests, and returns `PATH:LINE` for each exported line. */
async function exportAsAdvised({ muster }: ReturnType<typeof application>, message: string) {
  const directory = `${folderWith({})}/export`
  const [words = ''] = /volumes export \S+ DIRECTORY( --snapshot \w+)?/.exec(message) ?? []
  await muster(0, ...words.replace('DIRECTORY', directory).split(' '))
  return sh(`cd ${directory} && grep -r . | sort`)
}

test("the printed commands for moving a file into a volume keep the volume's other files (V37)", async () => {
  const { deploy, muster, ask, domains } = application('orders')
  const cwd = fleet.folderOf('orders')
  cpSync(folderWith({ 'server.js': NODE }), cwd, { recursive: true })
  fleet.commit('orders', 'v1')
  const web = { command: 'node server.js', data: ['uploads'], domains, ...onSecond() }
  await deploy({ web })
  ask('+uploads/a')
  ask('+/tmp/sessions.db')

  fleet.commit('orders', 'v2')
  const advice = await deploy({ web }, 2)
  expect(advice).toContain('No volume can keep /tmp/sessions.db')
  for (const [line, program, words = ''] of advice.matchAll(/^ +(muster|cp) (.*)$/gm))
    if (program === 'cp') execFileSync('sh', ['-ec', line], { cwd })
    else await muster(0, ...words.split(' '), ...(words.includes('import') ? ['--yes'] : []))

  expect(sh(`cd ${fleet.tier.directory}/host-2/s/apps/orders/data && grep -r . | sort`)).toBe(
    'sessions.db:x\nuploads/a:x\n',
  )
})

test('a renamed application gets its data', SLOW, async () => {
  const [old, renamed] = [application('before'), application('after')]
  const web = notes({ volumes: ['files:/data'], domains: renamed.domains })
  const file = (name: string) =>
    `${fleet.tier.directory}/docker-2/data-root/volumes/${name}_files/_data/row`
  await old.deploy({ web })
  sh(`echo kept >${file('before')}`)

  const advice = await renamed.deploy({ web }, 2)
  for (const [, words = '', comment] of advice.matchAll(/^ +muster (.*?)( +#.*)?$/gm))
    await (comment ? old : renamed).muster(
      0,
      ...words.split(' '),
      ...(words.includes('import') ? ['--yes'] : []),
    )
  expect(['before', 'after'].map(name => readFileSync(file(name), 'utf8'))).toEqual([
    'kept\n',
    'kept\n',
  ])
})

test('an import into a bind mount works once its files have been moved aside', SLOW, async () => {
  const { deploy, muster } = application('gallery')
  const path = `${fleet.tier.directory}/gallery/uploads`
  await deploy({ web: notes({ volumes: [`${path}:/data`] }) })
  sh(`echo old >${path}/row`)

  const command = ['volumes', 'import', path, folderWith({ row: 'new\n' }), '--yes']
  sh(/(?<=on that host: )mv .*/.exec(await muster(2, ...command))?.[0] ?? 'false')
  await muster(0, ...command)
  expect(sh(`cat ${path}.old/row ${path}/row`)).toBe('old\nnew\n')
})

test(
  'files that were set aside or replaced can be exported, and a snapshot can be deleted',
  SLOW,
  async () => {
    const app = application('letters')
    const { deploy, muster, ask, domains } = app
    const web = notes({ volumes: ['files:/data'], domains })
    await deploy({ web })
    for (const path of ['/data/a', '/www/var/b']) ask(`+${path}`)
    const setAside = await deploy({ web: { ...web, image: 'notes:2' } }, 0, ACCEPT)
    expect(await exportAsAdvised(app, setAside)).toBe('www/var/b:x\n')

    const [id = ''] = (await muster(0, 'backup')).match(/^\w+(?= +files .* backup$)/gm)?.slice(-1) ?? []
    ask('+/data/a')
    expect(await exportAsAdvised(app, await muster(0, 'restore', '--yes'))).toBe('a:xx\n')

    // The advice for a snapshot that is dated in the future
    await muster(0, 'backup')
    await muster(0, 'volumes', 'delete', '--snapshot', id, '--yes')
    expect(await muster(0, 'backup', '--list')).not.toContain(id)
    expect(ask('/data/a')).toBe('x')
  },
)

test('a bind mount can be exported before a new image runs on it', SLOW, async () => {
  const app = application('scans')
  const path = `${fleet.tier.directory}/scans-disk/pg`
  const db = { image: 'pg:1', port: 80, volumes: [`${path}:${PGDATA}`], ...onSecond() }
  await app.deploy({ db })
  sh(`chmod 777 ${path}/..`)
  const refusal = await app.deploy({ db: { ...db, image: 'pg:2' } }, 2)
  expect(await exportAsAdvised(app, refusal)).toContain('rows:start 1')
})
