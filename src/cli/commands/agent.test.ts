import { expect, test } from 'vitest'
import { loadConfig } from '../../config/index.ts'
import { buildStartupLogFields } from './agent.ts'

test("the agent's startup log line says where it listens and what it runs", () => {
  const flags = {
    bind: ['127.0.0.1:7001'],
    'rpc-addr': ['127.0.0.1:7002'],
    'state-dir': ['/s'],
    'run-dir': ['/r'],
  }
  const config = loadConfig({ files: [], flags, env: {} })
  expect(buildStartupLogFields(config, 'web-1')).toEqual({
    node: 'web-1',
    gossip: '127.0.0.1:7001',
    rpc: '127.0.0.1:7002',
    api: '/r/agent.sock',
    services: 'none',
    balancer: 'no',
    state_dir: '/s',
    config: 'none',
  })
  const service = { ...config.services[0], name: 'web' } as (typeof config.services)[number]
  expect(
    buildStartupLogFields({ ...config, services: [service, { ...service, name: 'db' }] }, 'web-1'),
  ).toMatchObject({
    services: 'web,db',
  })
})
