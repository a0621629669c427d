// @module-tag haproxy
import { execFileSync } from 'node:child_process'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterEach, expect, test, vi } from 'vitest'
import { parse } from 'yaml'
import { makeRunFiles, preview } from '../../../test/support/preview.ts'
import { toBalancerConfig } from '../../agent/index.ts'
import { loadConfig } from '../../config/index.ts'
import { runTemplate, type TemplateOptions } from './template.ts'

const directory = mkdtempSync(join(tmpdir(), 'template-'))
const file = join(directory, 'muster.yaml')
afterEach(() => rmSync(directory, { recursive: true, force: true }))

async function printed(options: TemplateOptions, name?: string): Promise<string> {
  const write = vi.spyOn(process.stdout, 'write').mockReturnValue(true)
  try {
    await runTemplate(options, name)
    return write.mock.calls.map(([text]) => String(text)).join('')
  } finally {
    write.mockRestore()
  }
}

test('muster template prints a template that works as a custom template, and all the values available to it', async () => {
  writeFileSync(join(directory, 'own.hbs'), await printed({}, 'named'))
  const pools = { web: { sticky: { key: 'sekret' } } }
  writeFileSync(file, JSON.stringify({ balancer: { template: 'own.hbs', stats: false, pools } }))
  const config = loadConfig({ files: [{ kind: 'file', path: file }] })
  const own = toBalancerConfig(config, { settings: config.balancer as never }, '10.0.0.1')
  await makeRunFiles(directory)
  const text = await preview({ ...own, runDir: directory, max_connections: 100 }, [])
  writeFileSync(join(directory, 'haproxy.cfg'), text)
  execFileSync('haproxy', ['-c', '-q', '-f', join(directory, 'haproxy.cfg')], { env: PATH })

  const data = await printed({ data: true, configFile: file })
  expect(data).not.toContain('sekret')
  expect(parse(data)).toMatchObject({
    pools: [{ name: 'web', settings: { port: 3000 }, slots: [{ member: 'example' }] }],
    addresses: [{ host: 'example', port: 3000 }],
  })
})

const PATH = { PATH: `${process.env['PATH'] ?? ''}:/usr/sbin` }
