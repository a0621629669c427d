/**
 * Checks that an application's `muster.yaml` can only affect its own directory and domains, and that
 * each host only gets the secrets that it uses.
 */
import { execFileSync } from 'node:child_process'
import { X509Certificate } from 'node:crypto'
import { once } from 'node:events'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { connect } from 'node:tls'
import { expect, test } from 'vitest'
import { DeployTier } from '../../harness/deploy-tier.ts'
import { eventually } from '../../harness/wait.ts'

const NEW_CERTIFICATE =
  'openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=shop.test -keyout - >tls.pem'

function webOf(fleet: DeployTier, domains: string) {
  return { web: { command: 'node app.js', domains, ready: { http: '/up' }, env: fleet.env } }
}

test("only root on the load balancer can read an application's certificate, and a deploy installs a renewed one", {
  tags: 'slow',
}, async () => {
  await using fleet = await DeployTier.open([1, 2])
  const port = fleet.tier.ports.site + 1
  const tls = { bind: `:${port}`, certificates: ['tls.pem'] }
  const more = { include: ['tls.pem'], balancer: { frontends: { http: { tls } } } }
  fleet.configure('shop', [1, 2], webOf(fleet, '*'), more)
  fleet.commit('shop', 'v1')
  const served = async () => {
    const socket = connect({ host: fleet.tier.ip(1), port, rejectUnauthorized: false })
    await once(socket, 'secureConnect')
    const { fingerprint256 } = socket.getPeerCertificate()
    socket.destroy()
    return fingerprint256
  }
  for (const _ of ['first', 'renewed']) {
    execFileSync('sh', ['-c', NEW_CERTIFICATE], { cwd: fleet.folderOf('shop'), stdio: 'pipe' })
    const { status, output } = await fleet.muster('shop', ['deploy', '--canary-time', '0'])
    expect(status, output).toBe(0)
    const wanted = new X509Certificate(readFileSync(join(fleet.folderOf('shop'), 'tls.pem')))
    await eventually(served, fingerprint => fingerprint === wanted.fingerprint256)
  }

  const copiesOn = (host: number) =>
    execFileSync('find', [fleet.agent(host).directory, '-name', 'tls.pem'], { encoding: 'utf8' })
  expect(copiesOn(2)).toBe('')
  const copies = copiesOn(1).trim().split('\n')
  const read = await fleet.muster('shop', ['run', 'web', '--', 'cat', 'version', 'tls.pem', ...copies])
  expect(read.output).toContain('v1')
  expect(read.output).not.toContain('PRIVATE KEY')
})

test("a route on another application's domain is refused before anything is switched", {
  tags: 'slow',
}, async () => {
  await using fleet = await DeployTier.open([1])
  const routes = [{ host: 'shop.test', path: '/login', pool: 'web' }]
  fleet.configure('blog', [1], webOf(fleet, '*'), { balancer: { frontends: { http: { routes } } } })
  fleet.configure('shop', [1], webOf(fleet, 'http://shop.test'))
  for (const name of ['blog', 'shop']) fleet.commit(name, 'v1')
  expect(await fleet.muster('blog', ['deploy', '--canary-time', '0'])).toMatchObject({ status: 0 })
  const { status, output } = await fleet.muster('shop', ['deploy'])
  expect(output).toContain('two applications claim shop.test')
  expect(status).toBe(2)
  const { services } = await fleet.agent(1).status()
  expect(services.filter(({ name }) => name.startsWith('shop_'))).toEqual([])
})
