import { MusterError } from '../tools/index.ts'

/** The engine's socket is missing or forbidden, or the engine gives no usable response. */
export class EngineUnreachableError extends MusterError {
  readonly code = 'DOCKER_UNREACHABLE'
}

/** The engine has refused a request. */
export class EngineError extends MusterError {
  readonly code = 'DOCKER_REFUSED'
  /** The HTTP status, such as 404 for an image or a container that does not exist. */
  readonly status: number

  constructor(status: number, message: string) {
    super(message)
    this.status = status
  }
}
