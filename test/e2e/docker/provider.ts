/** Runs the conformance tests on the provider for labeled containers, with a real Docker daemon. */
import { mkdtempSync, rmSync, symlinkSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { IMAGE } from '../../harness/docker-engine.ts'
import { until } from '../../harness/wait.ts'
import { silentLog, StateFile, systemClock, systemRandom } from '../../../src/base/tools/index.ts'
import { loadConfig } from '../../../src/config/index.ts'
import { DockerProvider, OtherHosts, watchContainers } from '../../../src/balancer/providers/index.ts'
import { RouteClaims, SavedRoutes } from '../../../src/balancer/routes/index.ts'
import { providerConformance } from '../../support/provider-conformance.ts'
import { docker } from './engine.ts'

const deps = { clock: systemClock, random: systemRandom, log: silentLog }

providerConformance('docker', async scope => {
  const directory = mkdtempSync(join(tmpdir(), 'provider-'))
  scope.defer(() => rmSync(directory, { recursive: true }))
  const socket = join(directory, 'socket')
  symlinkSync(docker.socket, socket)
  const textOf = () =>
    JSON.stringify({ cluster: { bind: '127.0.0.1' }, docker: { socket }, balancer: {} })
  const config = loadConfig({ files: [{ kind: 'file', path: 'muster.yaml' }], textOf })
  const containers = await watchContainers(config, deps, scope)
  const routes = new RouteClaims(new StateFile(join(directory, 'routes.json'), SavedRoutes), silentLog)
  const alone = { members: () => [] } as never
  const others = new OtherHosts(alone, silentLog)
  return {
    provider: new DockerProvider('lb', containers, routes, others),
    async add(name) {
      docker.docker(`run -d --init --expose 80 --name ${name} -l muster.pool=web ${IMAGE} httpd -f`)
      return `${docker.docker(`inspect -f '{{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}' ${name}`)}:80`
    },
    remove: async name => void docker.docker(`rm -f ${name}`),
    async fail() {
      rmSync(socket)
      docker.docker('rename first renamed') // an event makes the provider query Docker
      await until(() => containers.alerts().some(({ code }) => code === 'containers-unseen'))
    },
    repair: async () => symlinkSync(docker.socket, socket),
  }
})
