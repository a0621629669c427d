import { expect, test } from 'vitest'
import { service } from '../../schema.ts'
import { buildReplicaSpecs, type ServiceSpec, buildServiceSpec, withFreePorts } from '../../spec.ts'
import { buildCreateOptions } from './create-options.ts'

const specFrom = (settings: object): ServiceSpec =>
  buildServiceSpec('web', service.parse({ image: 'shop:2', ...settings }), '10.0.0.2')
const optionsFor = (settings: object) =>
  buildCreateOptions(
    withFreePorts(specFrom(settings), () => 20_000),
    {},
  )

test("the port of a service with a pool is published on the host's address", () => {
  expect(optionsFor({ pool: 'web', port: 80, environment: ['A=b=c'], env: { B: 1 } })).toMatchObject({
    Env: ['PORT=80', 'A=b=c', 'B=1'],
    HostConfig: { PortBindings: { '80/tcp': [{ HostIp: '10.0.0.2', HostPort: '20000' }] } },
  })
})

test('the register setting publishes the port of a service that has no pool', () => {
  expect(specFrom({ register: 'consul', port: 80 }).hasAutoPort).toBe(true)
  expect(optionsFor({ register: 'consul', port: 80 })).toMatchObject({
    HostConfig: { PortBindings: { '80/tcp': [{ HostIp: '10.0.0.2', HostPort: '20000' }] } },
  })
})

test("a host port that is published explicitly becomes the service's port", () => {
  const spec = specFrom({ pool: 'web', port: 80, ports: ['127.0.0.1:5353:53/udp', '8080:80'] })
  expect(spec).toMatchObject({ port: 8080, containerPort: 80, hasAutoPort: false })
  expect(
    buildCreateOptions(
      withFreePorts(spec, () => 0),
      {},
    ),
  ).toMatchObject({
    HostConfig: {
      PortBindings: {
        '53/udp': [{ HostIp: '127.0.0.1', HostPort: '5353' }],
        '80/tcp': [{ HostIp: '10.0.0.2', HostPort: '8080' }],
      },
    },
  })
})

test('one container port can be published on several host ports', () => {
  const ports = ['80:80/udp', '8080:80', '127.0.0.1:8081:80']
  const forPool = optionsFor({ pool: 'web', port: 80, ports })
  expect(forPool).toMatchObject(portsOf('127.0.0.1:8081', '10.0.0.2:8080'))
  expect(optionsFor({ ports })).toMatchObject(
    portsOf('10.0.0.2:8080', '127.0.0.1:8080', '127.0.0.1:8081'),
  )
})

test('only a public port is published on all addresses', () => {
  expect(optionsFor({ ports: [80] })).toMatchObject(portsOf('10.0.0.2:20000', '127.0.0.1:20000'))
  const open = { ports: ['8080:80'], public_ports: [8080] }
  expect(optionsFor(open)).toMatchObject(portsOf(':8080'))
  expect(optionsFor({ ...open, pool: 'web', port: 80 })).toMatchObject(portsOf(':8080'))
})

/**
 * Returns the expected options for publishing container port 80 on the given `ip:port` addresses of the
 * host.
 */
function portsOf(...all: string[]): object {
  const bindings = all
    .map(binding => binding.split(':'))
    .map(([HostIp, HostPort]) => ({ HostIp, HostPort }))
  return { HostConfig: { PortBindings: { '80/tcp': bindings } } }
}

test("a command line is split into words by the shell's rules, without running a shell", () => {
  const command = `sh -c 'echo "$HOME"' it\\'s "a \\"b\\" c"d`
  expect(optionsFor({ command })).toMatchObject({
    Cmd: ['sh', '-c', 'echo "$HOME"', "it's", 'a "b" cd'],
  })
  expect(optionsFor({ command: String.raw`sh -c "echo \$HOME \\$A \n" '\$B'` })).toMatchObject({
    Cmd: ['sh', '-c', String.raw`echo $HOME \$A \n`, String.raw`\$B`],
  })
  expect(optionsFor({})).not.toHaveProperty('Cmd')
})

test("resource limits and the health check are converted to Docker's format", () => {
  const healthcheck = { test: 'curl -f localhost', interval: '5s' }
  expect(optionsFor({ mem_limit: '1.5g', cpus: 0.5, healthcheck })).toMatchObject({
    HostConfig: { Memory: 1.5 * 2 ** 30, NanoCpus: 5e8 },
    Healthcheck: { Test: ['CMD-SHELL', 'curl -f localhost'], Interval: 5e9 },
  })
})

test("each replica has its own name, and is also reachable under the service's name", () => {
  const settings = service.parse({
    image: 'shop',
    pool: 'web',
    port: 80,
    scale: { per_host: 3 },
    networks: ['shop'],
  })
  const specs = buildReplicaSpecs('web', settings, '10.0.0.2')
  expect(specs.map(({ name }) => name)).toEqual(['web', 'web.2', 'web.3'])
  expect(buildCreateOptions(specs[2] as ServiceSpec, {})).toMatchObject({
    NetworkingConfig: { EndpointsConfig: { shop: { Aliases: ['web', 'web-3'] } } },
  })
})

test.each([
  [{ command: 'x', volumes: ['a:/a'] }, 'volumes'],
  [{ image: 'x', port: 'auto' }, 'port'],
  [{ image: 'x', volumes: ['nowhere'] }, 'volumes'],
  [{ image: 'x', volumes: ['~/x:/x'] }, 'volumes'],
  [{ image: 'x', mem_limit: '1k' }, 'mem_limit'],
  [{ image: 'x', networks: ['host'] }, 'networks'],
  [{ image: 'x', ports: ['80:http'] }, 'ports'],
  [{ image: 'x', ports: ['99999:80'] }, 'ports'],
  [{ image: 'x', ports: ['127.0.0.256:80:80'] }, 'ports'],
  [{ image: 'x', ports: ['53:53'], public_ports: ['53/udp'] }, 'public_ports'],
  [{ command: 'x', public_ports: ['70000/udp'] }, 'public_ports'],
  [{ image: 'x y' }, 'image'],
  [{ command: 'x', port: 80, scale: { per_host: 2 } }, 'scale'],
])('the settings %j are refused with an error at %s', (settings, path) => {
  const { error } = service.safeParse(settings)
  expect(error?.issues.map(issue => issue.path[0])).toContain(path)
})

test('a service with a health check can set a readiness timeout without having a port', () => {
  const settings = { image: 'x', healthcheck: { test: 'true' }, ready: { timeout: '5m' } }
  expect(service.parse(settings).ready.timeout).toBe(300_000)
})
