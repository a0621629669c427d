/**
 * Talks to Docker over its socket, using Docker's HTTP API. Works with Docker 20.10 or later, and with
 * Podman.
 */
export * from './responses.ts'
export { DockerClient } from './drivers/client.ts'
export {
  ignoreDockerNotFound,
  inspectContainer,
  isDockerNotFound,
  listContainers,
  startedAtMs,
} from './drivers/containers.ts'
export { analyzeHealthCheckFailure, runHealthCheck } from './drivers/health-check.ts'
export { pullImage } from './drivers/images.ts'
export { DockerError, DockerUnreachableError } from './errors.ts'
export { isLogTimestamp, LogDecoder, type OutputFrame } from './log-decoder.ts'
