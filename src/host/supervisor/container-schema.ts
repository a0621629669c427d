/** The keys of a service with an `image`, which are those of a Compose file. */
import { isIPv4, isIPv6 } from 'node:net'
import * as z from 'zod'
import { duration, line, pathSchemas, port, settings, size, text } from '../../base/tools/schema.ts'
import { Engine } from '../volumes/schema.ts'

const argv = z.union(
  [line, z.array(text)],
  'takes a command line, or a list of a program and its arguments',
)

/** Matches a published port: `[IP:][PORT:]CONTAINER_PORT[/udp]`. */
const PORT = /^(?:(?:(\d+(?:\.\d+){3}|\[[\da-f:]+\]):)?(\d{1,5})?:)?(\d{1,5})(?:\/(tcp|udp))?$/i
const PORT_RULE = 'takes a port of the container, or HOST_PORT:CONTAINER_PORT'

/** A port of a container that is published on the host. */
export interface PortMapping {
  readonly ip: string | undefined
  /** The port of the host. Undefined: each instance gets a free one. */
  readonly outside: number | undefined
  readonly inside: number
  readonly protocol: 'tcp' | 'udp'
}

/** A mapping of one instance, which has its port of the host. */
export type PublishedPort = PortMapping & { readonly outside: number }

/**
 * True for a valid port mapping. The IP address is checked too, because with an invalid address the
 * engine would publish the port on all addresses.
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

/** A volume: `SOURCE:TARGET[:ro]`. A source that begins with a dot is relative to the configuration file. */
const volume = line
  .regex(
    /^(?:\w[\w.-]*|\.{0,2}\/[^:]*|\.{1,2}):\/[^:]+(?::[a-zA-Z,]+)?$/,
    'takes VOLUME:/folder, or /folder/of/host:/folder',
  )
  .register(pathSchemas, { isPath: 'with-dot' })

export const bytes = size.refine(given => given >= 6 * 2 ** 20, 'must be at least 6m')

/** A map, or a list of `NAME=VALUE`. */
export const pairs = z
  .union(
    [
      z.record(text, z.union([text, z.number(), z.boolean()]).transform(String)),
      z.array(text.regex(/^[^=]+=/, 'takes NAME=VALUE')).transform(all => {
        return Object.fromEntries(
          all.map(pair => [pair.replace(/=[^]*/, ''), pair.replace(/^[^=]+=/, '')]),
        )
      }),
    ],
    'takes a map, or a list of NAME=VALUE',
  )
  .optional()

const healthcheck = settings({
  test: argv.describe(
    'A command in the container, as in a Compose file: text, or a list that begins with `CMD`.',
  ),
  interval: duration
    .optional()
    .describe('The engine runs the test so often, to show the health in `docker ps`.'),
  timeout: duration.optional(),
  retries: z.int('takes a whole number').optional(),
  start_period: duration.optional(),
})

export const containerKeys = {
  image: line
    .regex(/^[\w.:/@-]+$/, 'is not the name of an image')
    .optional()
    .describe(
      'Runs the service in a container of this image, with the Docker engine of this host ([containers.md](../guides/containers.md)). ' +
        'The following keys are those of a Compose file, and need an image.',
    ),
  entrypoint: argv.optional().describe("Replaces the image's entrypoint."),
  ports: z
    .array(portMapping)
    .optional()
    .describe(
      "More ports to publish, such as `8080:80`: on the host's address in the cluster and on 127.0.0.1, unless they are in `public_ports`. The `port` of a service with a pool is published anyway, on a free port of the host.",
    ),
  volumes: z
    .array(volume)
    .optional()
    .describe('Volumes and folders of the host: `data:/var/lib/app`, `./conf:/etc/app:ro`.'),
  engine: Engine.optional().describe(
    'How the volumes of a database are backed up: `postgres` and `mysql` by a dump, `paused` by copying the files while the container is paused, `files` without a pause. ' +
      'Default: detected from the image, command and paths ([backups.md](../guides/backups.md#what-is-copied)).',
  ),
  networks: z
    .array(
      line.regex(/^(?!(?:host|none|bridge)$)\w[\w.-]*$/, 'takes the names of networks of your own'),
    )
    .optional()
    .describe('Networks of the engine. They are created if they are missing.'),
  labels: pairs.describe("The container's labels."),
  healthcheck: healthcheck
    .optional()
    .describe(
      'Without `ready.http` and `ready.tcp`, the service is ready when `test` ends with the status 0.',
    ),
  pull_policy: z
    .enum(['missing', 'always'], 'takes missing or always')
    .optional()
    .describe(
      '`always`: looks for a newer image with this name at each `muster restart` and each change, but not after a crash or a boot. Default `missing`.',
    ),
}
