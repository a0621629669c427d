/** The sentences that say why a container with labels gets no requests. They follow its name. */
import type { ContainerReason, Sentences } from './codes.ts'
import { ifKnown, quoteLine, say } from '../base/index.ts'

export const CONTAINER_SENTENCES: Sentences<ContainerReason, 'code'> = {
  'container-off': 'its label traefik.enable switches it off',
  'container-created': 'it has not been started',
  'container-paused': 'it is paused until docker unpause',
  'container-stopped': ({ exitStatus }) => say`it has ended${ifKnown` with status ${exitStatus}`}`,
  'container-no-address': 'it has no address. Connect it to a network',
  'container-starting': ({ port }) => say`it is starting, and port ${port} does not answer yet`,
  'container-unchecked': ({ output }) =>
    say`it is starting, and its health check has not passed yet${quoted(output)}`,
  'container-unhealthy': ({ output }) => say`its health check fails${quoted(output)}`,
  'container-check-broken': ({ output, isAnswering }) =>
    say`${isAnswering === true ? 'the application has answered, but ' : ''}its health check cannot run${quoted(output)}. Correct the check, or remove it`,
  'container-port-silent': ({ port, problem }) =>
    say`port ${port} does not answer: ${problem}. The labels must name the port on which the application listens, and it must listen on 0.0.0.0`,
  'container-port-outer': ({ port, innerPort }) =>
    say`${port} is the published port, but labels name the port in the container. Write ${innerPort}`,
  'container-unpublished': ({ port, ip }) =>
    say`port ${port} is ${ip === undefined ? 'not published' : say`published on ${ip} only`}, so balancers of other hosts cannot reach it. Publish it with -p ${port}`,
  'container-refused': ({ problems }) => say`${problems}`,
  'container-of-swarm':
    'the labels are on the service of Swarm. Use container labels, or take its tasks into a pool with `from: { swarm: … }`',
  'container-host-silent': 'the agent of its host does not answer',
  'container-not-taken': 'it is ready, but this balancer has not taken it in yet',
}

function quoted(output: string | undefined): string {
  return output ? ifKnown`: ${quoteLine(output)}` : ''
}
