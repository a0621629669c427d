/** The settings of a service that has an `image`. They use the same keys as a Compose file. */
import { isIPv4, isIPv6 } from 'node:net'
import * as z from 'zod'
import { duration, line, pathSchemas, port, settings, size, text } from '../../base/tools/schema.ts'
import { Engine } from '../volumes/schema.ts'

const argv = z.union(
  [line, z.array(text)],
  'must be a command line, or a list of a program and its arguments',
)

/** Matches a published port: `[IP:][PORT:]CONTAINER_PORT[/udp]`. */
const PORT = /^(?:(?:(\d+(?:\.\d+){3}|\[[\da-f:]+\]):)?(\d{1,5})?:)?(\d{1,5})(?:\/(tcp|udp))?$/i
const PORT_RULE = 'must be a container port, or HOST_PORT:CONTAINER_PORT'

/** A port of a container that is published on the host. */
export interface PortMapping {
  readonly ip: string | undefined
  /** The port on the host. If it is undefined, each instance is assigned a free port. */
  readonly outside: number | undefined
  readonly inside: number
  readonly protocol: 'tcp' | 'udp'
}

/** A port mapping of a specific instance, whose host port has been assigned. */
export type PublishedPort = PortMapping & { readonly outside: number }

/**
 * Returns true if `written` is a valid port mapping. The IP address is checked too, because given an
 * invalid address, Docker would publish the port on all addresses.
 */
function isPortMapping(written: string): boolean {
  const [, ip, outside = '1', inside] = PORT.exec(written) ?? []
  const isAddress = ip === undefined || isIPv4(ip) || isIPv6(ip.slice(1, -1))
  return isAddress && [outside, inside].every(port => Number(port) >= 1 && Number(port) <= 65_535)
}

const portMapping = z
  .union([port, text.regex(PORT, PORT_RULE).refine(isPortMapping, PORT_RULE)], PORT_RULE)
  .transform((written): PortMapping => {
    const [, ip, outside, inside, protocol] = PORT.exec(String(written)) ?? []
    return {
      ip: ip?.replace(/[[\]]/g, ''),
      outside: outside === undefined ? undefined : Number(outside),
      inside: Number(inside),
      protocol: protocol?.toLowerCase() === 'udp' ? 'udp' : 'tcp',
    }
  })

/**
 * A volume: `SOURCE:TARGET[:ro]`. A source that begins with a dot is relative to the configuration
 * file.
 */
const volume = line
  .regex(
    /^(?:\w[\w.-]*|\.{0,2}\/[^:]*|\.{1,2}):\/[^:]+(?::[a-zA-Z,]+)?$/,
    'must be VOLUME:/directory, or /host/directory:/directory',
  )
  .register(pathSchemas, { isPath: 'with-dot' })

export const bytes = size.refine(given => given >= 6 * 2 ** 20, 'must be at least 6m')

/** The schema of key-value pairs, written either as a map or as a list of `NAME=VALUE` strings. */
export const pairs = z
  .union(
    [
      z.record(text, z.union([text, z.number(), z.boolean()]).transform(String)),
      z.array(text.regex(/^[^=]+=/, 'must be NAME=VALUE')).transform(all => {
        return Object.fromEntries(
          all.map(pair => [pair.replace(/=[^]*/, ''), pair.replace(/^[^=]+=/, '')]),
        )
      }),
    ],
    'must be a map, or a list of NAME=VALUE',
  )
  .optional()

const healthcheck = settings({
  test: argv.describe(
    'The command to run inside the container. As in a Compose file, it is either a string or a list that starts with `CMD`.',
  ),
  interval: duration
    .optional()
    .describe("How often Docker runs the test, to show the container's health in `docker ps`."),
  timeout: duration.optional(),
  retries: z.int('must be a whole number').optional(),
  start_period: duration.optional(),
})

export const containerKeys = {
  image: line
    .regex(/^[\w.:/@-]+$/, 'is not a valid image name')
    .optional()
    .describe(
      'Runs the service as a Docker container from this image (see [Docker containers](../guides/containers.md)). The keys that follow are borrowed from Docker Compose, and require `image`.',
    ),
  entrypoint: argv.optional().describe("Replaces the image's entrypoint."),
  ports: z
    .array(portMapping)
    .optional()
    .describe(
      "Additional ports to publish, such as `8080:80`. Unless they are in `public_ports`, they are only published on the host's cluster address and on 127.0.0.1. If the service has a pool, its `port` is always published, on a free port of the host.",
    ),
  volumes: z
    .array(volume)
    .optional()
    .describe('Volumes and bind mounts, such as `data:/var/lib/app` or `./conf:/etc/app:ro`.'),
  engine: Engine.optional().describe(
    "How a database's volumes are backed up. `postgres` and `mysql` make a dump. `paused` is for any other database server, and `files` for a service that isn't one. Both copy the files. By default, Muster detects the method from the image, command and paths (see [Backups and restores](../guides/backups.md#what-is-copied)).",
  ),
  networks: z
    .array(
      line.regex(/^(?!(?:host|none|bridge)$)\w[\w.-]*$/, 'must be the name of a user-defined network'),
    )
    .optional()
    .describe('The Docker networks to connect the container to. Missing networks are created.'),
  labels: pairs.describe("The container's labels."),
  healthcheck: healthcheck
    .optional()
    .describe(
      'A health check, as in a Compose file. Unless `ready.http` or `ready.tcp` is set, the service is ready once `test` exits with status 0.',
    ),
  pull_policy: z
    .enum(['missing', 'always'], 'must be "missing" or "always"')
    .optional()
    .describe(
      'With `always`, Muster checks for a newer version of the image on every `muster restart` and whenever the service changes, but not after a crash or a reboot. Default: `missing`.',
    ),
}
