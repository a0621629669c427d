import { parseDuration } from '../../base/tools/index.ts'
import { buildSecurityOptions, splitCommandLine } from '../../host/supervisor/index.ts'
import { addExecToServerCommand, envOf, type PrivateServer } from '../../host/volumes/index.ts'
import type { Engine } from '../../host/volumes/schema.ts'
import type { ReleasedService } from '../applications/schema.ts'

/** Returns the settings with which a database service runs as a temporary server without a network. */
export function toPrivateServer(
  application: string,
  service: ReleasedService,
  engine: Engine,
): PrivateServer {
  const {
    image = '',
    command,
    entrypoint,
    user,
    volumes = [],
    port,
    ready,
    no_new_privileges,
  } = service
  return {
    image,
    engine,
    command: command === undefined ? undefined : addExecToServerCommand(splitCommandLine(command)),
    entrypoint:
      entrypoint === undefined ? undefined : addExecToServerCommand(splitCommandLine(entrypoint)),
    user: user === undefined ? undefined : String(user),
    env: envOf(service),
    volumes,
    port: typeof port === 'number' ? port : undefined,
    readyTimeoutMs: ready?.timeout === undefined ? undefined : parseDuration(String(ready.timeout)),
    security: buildSecurityOptions({ application, no_new_privileges }),
  }
}
