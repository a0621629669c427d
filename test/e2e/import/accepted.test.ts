/**
 * Runs `muster import` on the sample files in this directory. `traffic.test.ts` goes further, and sends
 * requests.
 */
import { spawnSync } from 'node:child_process'
import { existsSync, mkdirSync, writeFileSync } from 'node:fs'
import { basename, join } from 'node:path'
import { expect, test } from 'vitest'
import { toBalancerConfig } from '../../../src/agent/balancer/balancer-config.ts'
import { balancer } from '../../../src/balancer/haproxy/config/schema.ts'
import { renderPreviewFiles } from '../../../src/balancer/haproxy/index.ts'
import { loadTemplate } from '../../../src/balancer/haproxy/load-template.ts'
import { loadConfig } from '../../../src/config/index.ts'
import { importFile, type SourceFile } from '../../../src/operator/import/index.ts'
import { SERVER_KEYWORDS } from '../../../src/operator/import/haproxy/server-keywords.ts'
import { MUSTER, programPath } from '../../harness/programs.ts'
import { Tier } from '../../harness/tier.ts'
import { hostWith } from '../../support/import-host.ts'
import { CONFIGS, expectationsOf, openSite, outcomeOf } from './site.ts'

/** Imports `file`, and returns the HAProxy configuration that results when each pool has one server. */
async function renderImported(file: SourceFile): Promise<string> {
  const { template: source, pools = new Map() } = importFile(file, hostWith())
  const { config: _, ...settings } = balancer.parse({ pools: Object.fromEntries(pools) })
  const place = { node: { name: 'lb', ip: '10.0.0.1' }, configPath: '/x', runDir: '/run/muster' }
  const template = { path: 'haproxy.cfg.hbs', source }
  return (await renderPreviewFiles({ ...settings, ...place, template })).sample
}

/**
 * Speeds up `haproxy -c`, which would otherwise read all of this machine's CA certificates each time.
 */
const QUICK = 'global\n  httpclient.ssl.verify none\n'

test('HAProxy accepts every imported file, with one server in each pool', async () => {
  await using site = await openSite()
  const check = async (file: SourceFile) => {
    const { env, refusal } = expectationsOf(file.text)
    if (refusal !== undefined) return ''
    const path = join(site.directory, basename(file.path))
    writeFileSync(path, `${QUICK}${await renderImported(file)}`)
    const { status, output } = await outcomeOf(
      site,
      [programPath('haproxy'), '-W', '-c', '-f', path],
      env,
    )
    return status === 0 ? '' : `${path}: ${output}`
  }
  expect((await Promise.all(CONFIGS.map(check))).filter(Boolean)).toEqual([])
})

test('no setting that an import writes is reported as unused', async () => {
  await using tier = await Tier.open()
  const path = join(tier.directory, 'muster.yaml')
  const template = join(tier.directory, 'own.hbs')
  for (const file of CONFIGS) {
    const { template: source, pools = new Map() } = importFile(file, hostWith())
    if (source === undefined) continue
    writeFileSync(path, JSON.stringify({ balancer: { template, pools: Object.fromEntries(pools) } }))
    const config = loadConfig({ files: [{ kind: 'file', path }] })
    const settings = config.balancer as NonNullable<typeof config.balancer>
    const render = await loadTemplate(
      toBalancerConfig(config, { settings, template: source }, '10.0.0.1'),
    )
    expect(render.unusedSettings, file.path).toEqual([])
  }
})

test('the table of server options lists every option that HAProxy knows, and whether it takes a value', () => {
  const { stdout } = spawnSync(programPath('haproxy'), ['-dKcfg', '-q', '-c', '-f', '/dev/null'])
  const known = [...String(stdout).matchAll(/^\tserver <name> <addr> (\S+)( \+)?/gm)]
  const wrong = known.filter(
    ([, keyword = '', value]) => SERVER_KEYWORDS.get(keyword)?.hasValue !== (value !== undefined),
  )
  expect(known.length).toBeGreaterThan(90)
  // Skip these keywords, because HAProxy's list doesn't show that they take a value.
  expect(
    wrong.map(([, keyword]) => keyword).filter(word => !/^(usesrc|set-proxy-)/.test(word ?? '')),
  ).toEqual([])
})

test('an import lists all the lines that HAProxy rejects at once, and lists the pools when they are fixed', async () => {
  await using tier = await Tier.open()
  const path = join(tier.directory, 'old.cfg')
  const directory = join(tier.directory, 'new')
  const importWith = (lines: string) => {
    const pg = 'listen pg\n  bind :5432\n  server main 10.0.0.3:5432'
    writeFileSync(
      path,
      `${QUICK}  nbproc 1\nlisten blog\n  bind :80\n  server a 10.0.0.2:7000\n${lines}${pg}`,
    )
    return outcomeOf(tier, [process.execPath, MUSTER, 'import', path, '-d', directory])
  }
  const refused = await importWith(
    '  reqidel ^X-Debug:\n  balanse first\n  server a 10.0.0.4:7000\n  retries\n',
  )
  expect(refused.output).toMatch(/cfg:7: reqidel[^]*cfg:8: balanse[^]*cfg:10: retries/)
  expect([refused.status, existsSync(directory)]).toEqual([1, false])
  const { status, output } = await importWith('')
  expect(output).toMatch(/"pool: blog" or "pool: pg".*\n.*muster init --join/)
  expect(status).toBe(0)
})

test("a dry run prints no secrets, and services from a supervisord.conf in a user's directory run as that user", async () => {
  await using tier = await Tier.open()
  const app = join(tier.directory, 'app')
  mkdirSync(app)
  const path = join(app, 'supervisord.conf')
  writeFileSync(path, '[program:web]\ncommand=node app.js\nenvironment=MAIL=hunter\n')
  await tier.exec('sh', '-c', 'chmod 755 "$0" && chown -R nobody "$0/app"', tier.directory)
  const args = ['import', path, '-d', join(tier.directory, 'new'), '--dry-run', '--accept-differences']
  const output = await tier.exec(process.execPath, MUSTER, ...args)
  expect(output).toMatch(/encrypt: "\*\*\*"[^]*user: nobody[^]*MAIL: "\*\*\*"/)
})

test("HAProxy doesn't load a user-writable haproxy.cfg as root until the operator accepts it", async () => {
  await using tier = await Tier.open()
  const path = join(tier.directory, 'old.cfg')
  const script = join(tier.directory, 'a.lua')
  const proof = join(tier.directory, 'ran')
  writeFileSync(script, `io.open('${proof}', 'w'):close()`)
  const importWith = async (line: string, ...options: string[]) => {
    writeFileSync(path, `${QUICK}  ${line}\nlisten blog\n  bind :80\n  server a 10.0.0.2:7000\n`)
    await tier.exec('sh', '-c', 'chmod 755 "$0" && chmod 666 "$1"', tier.directory, path)
    const args = ['import', path, '-d', join(tier.directory, 'new'), '--dry-run', ...options]
    const { status } = await outcomeOf(tier, [process.execPath, MUSTER, ...args])
    return [status, existsSync(proof)]
  }
  expect(await importWith(`lua-load ${script}`)).toEqual([1, false])
  expect(await importWith('')).toEqual([1, false])
  expect(await importWith(`lua-load ${script}`, '--accept-differences')).toEqual([0, true])
})
