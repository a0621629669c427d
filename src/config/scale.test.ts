import { expect, test } from 'vitest'
import { fakeWorld } from '../../test/support/fake-world.ts'
import { loadConfig } from './load.ts'

function servicesOf(yaml: string) {
  const path = '/etc/m/muster.yaml'
  return loadConfig({ files: [{ kind: 'file', path }] }, fakeWorld({ [path]: `services: ${yaml}\n` }))
    .services
}

const WEB = 'command: x, pool: web, port: auto'

test('setting scale to a number fixes the replica count, and the service remains a single template', () => {
  expect(servicesOf(`{ web: { ${WEB}, scale: 3 } }`)).toMatchObject([
    { name: 'web', scale: { min: 3, max: 3 } },
  ])
})

test('scale.per_host gives this host exactly that many replicas, which may write to a volume', () => {
  const specs = servicesOf('{ web: { image: x, volumes: ["a:/a"], scale: { per_host: 2 } } }')
  expect(specs.map(({ name, scale }) => [name, scale])).toEqual([
    ['web', undefined],
    ['web.2', undefined],
  ])
})

test('a container with scale may have read-only volumes', () => {
  const [web] = servicesOf('{ web: { image: x, volumes: ["a:/a:ro", "b:/b:ro,z"], scale: 2 } }')
  expect(web?.ownsData).toBe(false)
})

test.for([
  [`{ web: { ${WEB}, scale: { per_host: 2, max: 3 } } }`, 'Use only one of them'],
  [`{ web: { ${WEB}, scale: { per_host: 2, concurrency: 3 } } }`, 'Use only one of them'],
  [`{ web: { ${WEB}, replicas: 2 } }`, 'unknown key "replicas" in services.web; did you mean "scale"?'],
  [
    '{ web: { image: x, volumes: ["data:/data"], scale: 2 } }',
    'would leave the data in data:/data behind',
  ],
  ['{ web: { command: x, scale: { min: 1, max: 4 } } }', 'cannot be autoscaled'],
  [`{ web: { ${WEB}, scale: { min: 4, max: 2 } } }`, '2 is below min: 4'],
  [`{ web: { ${WEB}, scale: { min: 1, max: 2, max_per_hosts: 1 } } }`, 'max_per_host'],
  [`{ web: { ${WEB}, scale: { min: 1 } } }`, 'max'],
  [`{ web: { ${WEB}, scale: "3-12" } }`, 'must be a number, a map with min and max'],
] as const)('the services %s are refused: %s', ([yaml, reason]) => {
  expect(() => servicesOf(yaml)).toThrow(reason)
})
