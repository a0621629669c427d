import { type Command, Option } from 'commander'
import { parseFormat } from './output/output.ts'

export interface AgentCommand {
  /** Name and arguments, for example `event <name> [payload]`. */
  readonly usage: string
  readonly description: string
  readonly options: readonly Option[]
  /** Further help, for example about exit statuses. */
  readonly notes?: string
  readonly examples: readonly string[]
  /** How the command connects to the agent, if at all. `rpc` is Serf's RPC. */
  readonly connection: 'api' | 'rpc' | 'none'
  /** Loads the code of the command and calls it. */
  readonly run: (options: object, args: readonly string[]) => Promise<void>
}

export function option(flags: string, description: string): Option {
  return new Option(flags, description)
}

export function listOption(flags: string, description: string): Option {
  return new Option(flags, `${description}; repeatable`).argParser(
    (text: string, earlier: string[] | undefined) => [...(earlier ?? []), text],
  )
}

const SOCKET_OPTION = option(
  '--socket <PATH>',
  "the agent's unix socket (default: MUSTER_API_SOCKET, else /run/muster/agent.sock)",
)

const CONNECTION_OPTIONS: Readonly<Record<AgentCommand['connection'], readonly Option[]>> = {
  api: [SOCKET_OPTION],
  rpc: [
    SOCKET_OPTION,
    option('--rpc-addr <ADDR>', "use Serf's RPC at this TCP address instead (default: SERF_RPC_ADDR)"),
    option('--rpc-auth <KEY>', 'the key for --rpc-addr (default: SERF_RPC_AUTH)'),
  ],
  none: [],
}

export function addCommand(muster: Command, spec: AgentCommand): void {
  const command = muster.command(spec.usage).description(spec.description).allowExcessArguments(false)
  const output = option('-o, --output <FORMAT>', 'text or json (default: text)')
  output.argParser(parseFormat) // reports a wrong format before `run`
  for (const each of [...spec.options, output, ...CONNECTION_OPTIONS[spec.connection]])
    command.addOption(each)
  if (spec.notes !== undefined) command.addHelpText('after', `\n${spec.notes}`)
  command.addHelpText(
    'after',
    ['\nExample:', ...spec.examples.map(example => `  $ ${example}`)].join('\n'),
  )
  command.action(async () => {
    // If no agent answers, `run` throws the error.
    if (spec.connection === 'api')
      await (await import('./client/wait-for-agent.ts')).waitForAgent(command.opts())
    await spec.run(command.opts(), command.args)
  })
}
