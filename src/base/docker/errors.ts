import { MusterError } from '../tools/index.ts'

/**
 * Thrown when Docker's socket is missing or inaccessible, or when Docker doesn't send a usable
 * response.
 */
export class DockerUnreachableError extends MusterError {
  readonly code = 'DOCKER_UNREACHABLE'
}

/** Thrown when Docker rejects a request. */
export class DockerError extends MusterError {
  readonly code = 'DOCKER_REFUSED'
  /** The HTTP status, such as 404 for an image or a container that does not exist. */
  readonly status: number

  constructor(status: number, message: string) {
    super(message)
    this.status = status
  }
}
