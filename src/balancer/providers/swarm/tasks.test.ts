import { expect, test } from 'vitest'
import { type Node, Task } from './responses.ts'
import { type TaskContext, toEntries } from './tasks.ts'

const WORKER: Node = { ID: 'n', Status: { State: 'ready', Addr: '192.168.0.3' } }

function addressOf(task: object, more: Partial<TaskContext>, node = WORKER) {
  const whole = { ID: 't', NodeID: 'n', DesiredState: 'running', Status: { State: 'running' }, ...task }
  const context = {
    service: 'web',
    port: 80,
    network: undefined,
    nodes: new Map([['n', node]]),
    ownIps: [],
    ...more,
  }
  const entry = toEntries([Task.parse(whole)], context).get('t')
  return typeof entry === 'object' ? `${entry.host}:${entry.port}` : entry
}

const on = (networks: Record<string, string>) => ({
  NetworksAttachments: Object.entries(networks).map(([Name, address]) => ({
    Network: { Spec: { Name, Ingress: Name === 'mesh' } },
    Addresses: [address],
  })),
})

test.each(['0.0.0.0', '127.0.0.1'])(
  'a manager that is listed as %s is reached at its advertised address',
  Addr => {
    const Ports = [{ Protocol: 'tcp', TargetPort: 80, PublishedPort: 30_000 }]
    const manager = {
      ID: 'n',
      Status: { State: 'ready', Addr },
      ManagerStatus: { Addr: '192.168.0.2:2377' },
    }
    expect(addressOf({ Status: { State: 'running', PortStatus: { Ports } } }, {}, manager)).toBe(
      '192.168.0.2:30000',
    )
  },
)

test("a task on several networks is reached through the load balancer's network, and never through the routing mesh", () => {
  const task = on({ mesh: '10.0.0.5/24', database: '10.0.1.5/24', site: '10.0.2.5/24' })
  expect(addressOf(task, { ownIps: ['::1', '10.0.0.9', '10.0.2.9'] })).toBe('10.0.2.5:80')
  expect(addressOf(task, { ownIps: ['10.0.0.9'] })).toContain('is unreachable')
})

test("an overlay network that overlaps the LAN doesn't cause requests to go to a host on that LAN", () => {
  const task = on({ site: '192.168.0.5/24' })
  expect(addressOf(task, { ownIps: ['192.168.0.1'] })).toContain('is unreachable')
  expect(addressOf(task, { ownIps: ['192.168.0.1'], network: 'site' })).toBe('192.168.0.5:80')
})

test.each(['', 'x/24', '10.0.0.1/99'])(
  'a task with the invalid address "%s" is reported as unreachable',
  address => {
    expect(addressOf(on({ site: address }), { ownIps: ['10.0.0.9'] })).toContain('is unreachable')
  },
)
