/** Tests that a file as people type it means the same as a clean one, or is refused with the cause. */
import * as fc from 'fast-check'
import { describe, expect, test } from 'vitest'
import { fakeWorld } from '../../../test/support/fake-world.ts'
import { ENV_FORMS, secret, YAML_FORMS } from '../../../test/support/secrets.ts'
import { ConfigError, loadConfig } from '../../config/index.ts'
import { mergeEnvVariables } from '../../host/supervisor/index.ts'
import { readApplication } from '../file/file.ts'
import { withSecrets } from './secrets.ts'

function readForDeploy(text: string, envFile = '', hosts = 'a') {
  const file = { path: 'muster.yaml', text: `name: shop\nhosts: [${hosts}]\n${text}` }
  const { application } = withSecrets(
    readApplication([file], {}),
    { SITE: 'Bücher.example' },
    () => envFile,
  )
  return application
}

function readForAgent(text: string, envFile = '', path = '/muster.yaml') {
  const world = fakeWorld({ [path]: text, '/.env': envFile })
  return loadConfig({ files: [{ kind: 'file', path }] }, world)
}

const web = (settings: string) => `services:\n  web:\n    command: x\n    ${settings}\n`

test.for([
  ['port: "3000"', 'port: 3000'],
  ['mem_limit: 512MiB', 'mem_limit: 512MB'],
  ['mem_limit: 1 Gi', 'mem_limit: 1 GB'],
  ['env: [A=1, B=x=y]', 'env: { A: "1", B: x=y }'],
  ['cloud_metadata: yes', 'cloud_metadata: true'],
  ['stop: { timeout: 30 s }', 'stop: { timeout: 30s }'],
  ['stop: { timeout: 1d }', 'stop: { timeout: 24h }'],
  ['env: { A: yes, B: "1", C: 30 s }', 'env: { A: "yes", B: "1", C: "30 s" }'],
  ['x-note: hello\n    <<: { cwd: src }', 'cwd: src'],
  ['env: { <<: *env, B: 2 }', 'env: { PIN: "007", B: 2 }'],
  ['env: { A: *pin }', 'env: { A: "007" }'],
  ['cwd: src\n---\n# the end', 'cwd: src'],
])('%j means the same as %j (N8, N11)', ([typed = '', clean = '']) => {
  const text = `x-env: &env { PIN: &pin 007, B: 1 }\n${web(typed)}`
  expect(readForDeploy(text).services).toEqual(readForDeploy(web(clean)).services)
  expect(readForAgent(text).services).toEqual(readForAgent(web(clean)).services)
})

test.for([
  ['bücher.example', 'xn--bcher-kva.example'],
  ['${SITE}', 'xn--bcher-kva.example'],
  ['shop.example.org.', 'shop.example.org'],
  ['https://shop.example.org/api', 'shop.example.org/api'],
  ['http://*.bücher.example.', 'http://*.xn--bcher-kva.example'],
])('the domain %s is %s (N10)', ([typed, clean]) => {
  expect(readForDeploy(web(`domains: "${typed}"`)).services[0]?.domains).toEqual([clean])
})

test("the agent's configuration accepts the same domains (N10)", () => {
  const read = (name: string) =>
    readForAgent(`balancer:
  frontends: { main: { bind: ':80', routes: [{ host: api.${name}, pool: web }] } }
  pools: { web: { domains: ${name}, redirect_from: www.${name} } }`).balancer
  expect(read('bücher.example.')).toEqual(read('xn--bcher-kva.example'))
})

test('a service may have a name that begins with x-', () => {
  expect(readForAgent('services: { x-ray: { command: x } }').services).toMatchObject([
    { name: 'x-ray' },
  ])
})

test('a host can have a port (N9)', () => {
  const { hosts, services } = readForDeploy(
    web('hosts: root@b:2222'),
    '',
    'root@b:2222, "[::1]:22", ::1',
  )
  expect(hosts.map(host => host.destination)).toEqual(['ssh://root@b:2222', 'ssh://[::1]:22', '::1'])
  expect(services[0]?.hosts).toEqual(['ssh://root@b:2222'])
})

test.for([
  ['env:\n      PW: !hush', /^muster.yaml:7:\d+: services.web.env.PW: .*single quotes/],
  ['env:\n      PW: !secret hush', /services.web.env.PW: .*single quotes/],
  ['env:\n      PW: !!hush x', /services.web.env.PW: .*single quotes/],
  ['env:\n      PW: *hush', /^muster.yaml:7:11: services.web.env.PW: .*quotes/],
  ['pre_deploy: ! grep -q x y', /services.web.pre_deploy: .*single quotes/],
  ['domains: *.example.org', /^muster.yaml:6:14: .*Put the value in quotes/],
  ['domains: a_b.example.org', /^muster.yaml:6:14: services.web.domains: must be a domain/],
  ['stop: { timeout: 5MiB }', /services.web.stop.timeout: "5MiB" is not a duration/],
  ['env: { 1: a, "1": b }', /^muster.yaml:6:18: Map keys must be unique/],
  ['cwd: src\n---\nname: other', /^muster.yaml:7:1: a second YAML document/],
] as const)('%j is refused with the cause (N2, N10)', ([typed, message]) => {
  expect(() => readForDeploy(web(typed))).toThrow(message)
  expect(() => readForDeploy(web(typed))).not.toThrow('hush')
})

test('an error in a merged map points to the line that has it (N8)', () => {
  expect(() => readForAgent(`x-a: &a\n  port: none\n${web('<<: *a')}`)).toThrow('muster.yaml:2:9')
})

test("a comment in Serf's JSON is named (N11)", () => {
  const read = (text: string) => readForAgent(text, '', '/serf.json')
  expect(() => read('// lab\n{\n"node_name": "a"\n}')).toThrow('/serf.json:1: JSON has no comments')
  expect(read('{"tags": {"url": "see //a"}}').node.tags).toEqual({ url: 'see //a' })
})

describe('a secret reaches its service unchanged, or is refused', () => {
  const check = (write: (value: string) => string | undefined, read: (written: string) => unknown) => {
    const isKept = (value: string) => {
      const written = write(value)
      try {
        return written === undefined || read(written) === value
      } catch (failure) {
        return failure instanceof ConfigError
      }
    }
    return fc.assert(fc.property(secret, isKept), { seed: 1, numRuns: 200 })
  }
  const ofAgent = (text: string, envFile?: string) =>
    readForAgent(text, envFile).services.map(spec => mergeEnvVariables(spec)['PW'])[0]
  const ofDeploy = (text: string, envFile?: string) =>
    readForDeploy(text, envFile).services[0]?.settings.env?.['PW']

  test.for(Object.entries(ENV_FORMS))('in an env file: %s', async ([, form]) => {
    for (const read of [ofAgent, ofDeploy])
      await check(form, written => read(web('env_file: .env'), `PW=${written}\nNEXT="x"\n`))
  })

  test.for(Object.entries(YAML_FORMS))('in YAML: %s', async ([, form]) => {
    const file = (written: string) => web(`env:\n      PW: ${written}\n      NEXT: x`)
    await check(form, written => ofAgent(file(written)))
    await check(form, written => ofDeploy(file(written.replaceAll('$', () => '$$'))))
  })
})
