import { once } from 'node:events'
import { type AddressInfo, createServer } from 'node:net'
import {
  formatAddress,
  type SiteOptions,
  siteVariables,
  withSiteHints,
} from '../../base/tools/index.ts'
import type { NewKey } from '../../cluster/api/index.ts'
import { fullNameOf } from '../../cluster/tags/tags.ts'
import { findHost, type Site } from '../../config/site.ts'
import { type CommandSpec, option } from '../options/command-spec.ts'
import { interruptSignal, print, printMessage } from '../output/output.ts'
import { printable } from '../output/table.ts'
import { UsageError } from '../output/usage-error.ts'
import { FILE_OPTION, loadSite, Session } from '../site/session.ts'
import type { Connection } from '../site/ssh.ts'

export const HOST_OPTION = option(
  '--host <HOST>',
  'on this host of the site (default: the first that answers)',
)

export const command: CommandSpec = {
  options: [FILE_OPTION, HOST_OPTION],
  notes:
    'It runs the command as root on a balancer of the site, by ssh. Services have the names of your file. logs shows all hosts.',
  examples: [
    'muster site status',
    'muster site logs web -f',
    'muster site scale web 8',
    'muster site -f staging.yaml dashboard',
  ],
  connection: 'none',
  printsJson: false,
  passesOptionsOn: true,
  run: runSite,
}

async function runSite(options: SiteOptions, args: readonly string[]): Promise<void> {
  if (args[0] === 'rollback' && options.host === undefined)
    throw new UsageError(
      withSiteHints(
        "to return to the release before, run: muster deploy --back. To undo an apply of a host's own file, add --host",
        options,
      ),
    )
  const site = loadSite(options)
  const all = site.hosts.map(({ destination }) => destination)
  using session = new Session()
  const connection = await connectTo(
    session,
    site,
    [...new Set([...(site.balancers ?? []), ...all])],
    options,
  )
  if (args.join() === 'dashboard') return await openDashboard(connection)
  const isService = (word: string, index: number) =>
    index > 0 && args[index - 1] !== '--grep' && site.services.some(({ name }) => name === word)
  const words = args.map((word, index) => (isService(word, index) ? fullNameOf(site.name, word) : word))
  const isAboutAll = args[0] === 'logs' && options.host === undefined && !args.includes('--everywhere')
  process.exitCode = await connection.interact([
    'env',
    ...siteVariables(options),
    'muster',
    ...words,
    ...(isAboutAll ? ['--everywhere'] : []),
  ])
}

/** Connects to the host of `--host`, or else to the first of `hosts` that answers. @throws UsageError */
export async function connectTo(
  session: Session,
  site: Site,
  hosts: readonly string[],
  { host }: SiteOptions,
): Promise<Connection> {
  const all = site.hosts.map(({ destination }) => destination)
  const chosen = host === undefined ? undefined : findHost(all, host)
  if (host !== undefined && chosen === undefined)
    throw new UsageError(`--host: ${host} is none of ${all.join(', ')}`)
  return await session.connectAny(chosen === undefined ? hosts : [chosen], problem =>
    printMessage(problem.split('\n').map(printable).join('\n')),
  )
}

/** Prints a link that leads through the connection, and keeps that open. */
async function openDashboard(connection: Connection): Promise<void> {
  const { address, secret, origin } = JSON.parse(
    await connection.run(['muster', 'dashboard', '-o', 'json']),
  ) as NewKey
  if (address === undefined) return print(printable(`${origin}/#code=${secret}`))
  const port = await freeLocalPort()
  await connection.forward(
    port,
    formatAddress(/^(0\.0\.0\.0|::)$/.test(address.ip) ? { ...address, ip: '127.0.0.1' } : address),
  )
  print(printable(`http://localhost:${port}/#code=${secret}`))
  printMessage('The link works once, within 10 minutes. The page works until you press Ctrl-C here.')
  await once(interruptSignal(), 'abort')
}

async function freeLocalPort(): Promise<number> {
  const server = createServer().listen(0, '127.0.0.1')
  await once(server, 'listening')
  const { port } = server.address() as AddressInfo
  await once(server.close(), 'close')
  return port
}
