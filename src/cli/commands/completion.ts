import type { Command } from 'commander'

interface CommandInfo {
  readonly name: string
  readonly description: string
  /** Possible values of the first argument. Empty if any text is allowed. */
  readonly choices: readonly string[]
  /** True if the first argument can also be a file. */
  readonly takesFile: boolean
  readonly options: readonly {
    readonly flags: readonly string[]
    readonly description: string
    readonly takesValue: boolean
  }[]
}

/** The options of a command in `lab/`, which parses them without Commander. */
export interface LabOptions extends Pick<CommandInfo, 'choices' | 'takesFile'> {
  /** The help text, with one line for each option. */
  readonly help: string
  /** The argument `options` of `parseArgs` in `node:util`. */
  readonly options: Readonly<
    Record<string, { readonly type: 'string' | 'boolean'; readonly short?: string }>
  >
}

export const SHELLS = ['bash', 'zsh', 'fish'] as const
export type Shell = (typeof SHELLS)[number]

/**
 * Makes a script that completes commands, options and file names.
 * @param labOptions the options of the commands in `lab/`, by command
 */
export function completionScript(
  shell: Shell,
  program: Command,
  labOptions: Readonly<Record<string, LabOptions>> = {},
): string {
  const commands = program.commands.map(command => infoOf(command, labOptions[command.name()]))
  if (shell === 'bash') return bashScript(program.name(), commands)
  return shell === 'zsh' ? zshScript(program.name(), commands) : fishScript(program.name(), commands)
}

function infoOf(command: Command, labOptions: LabOptions | undefined): CommandInfo {
  const info = { name: command.name(), description: command.description() }
  if (labOptions !== undefined) {
    const { choices, takesFile } = labOptions
    return { ...info, choices, takesFile, options: optionsWithHelp(labOptions) }
  }
  return {
    ...info,
    choices: command.registeredArguments[0]?.argChoices ?? [],
    takesFile: false,
    options: command.options.map(option => ({
      flags: [option.short, option.long].filter(flag => flag !== undefined),
      description: option.description,
      takesValue: option.required || option.optional,
    })),
  }
}

/** Takes the description of each option from the help text. */
function optionsWithHelp({ help, options }: LabOptions): CommandInfo['options'] {
  const entries = Object.entries(options).filter(([name]) => name !== 'help')
  return entries.map(([name, { type, short }]) => {
    const lineInHelp = new RegExp(`^ +(?:-\\w, )?--${name}(?: \\S+)? {2,}(.*)$`, 'm')
    return {
      flags: [...(short === undefined ? [] : [`-${short}`]), `--${name}`],
      description: lineInHelp.exec(help)?.[1] ?? '',
      takesValue: type === 'string',
    }
  })
}

function bashScript(name: string, commands: readonly CommandInfo[]): string {
  const cases = commands.map(command => {
    const flags = [...command.options.flatMap(option => option.flags), '--help'].join(' ')
    return `    ${command.name}) flags=${quoted(flags)} values=${quoted(command.choices.join(' '))} ;;`
  })
  return `# ${name} completion bash: source it, or put it into /etc/bash_completion.d/${name}
_${name}() {
  local word=\${COMP_WORDS[COMP_CWORD]} flags= values=
  if [ "$COMP_CWORD" -eq 1 ]; then
    values=${quoted(commands.map(command => command.name).join(' '))}
  else case \${COMP_WORDS[1]} in
${cases.join('\n')}
  esac; fi
  [[ $word == -* ]] && values=$flags
  COMPREPLY=($(compgen -W "$values" -- "$word"))
}
complete -o default -F _${name} ${name}
`
}

function zshScript(name: string, commands: readonly CommandInfo[]): string {
  const withDescription = (text: string, description: string) =>
    quoted(`${text.replaceAll(':', '\\:')}:${description}`)
  const cases = commands.map(command => {
    const options = command.options.flatMap(({ flags, description }) =>
      flags.map(flag => withDescription(flag, description)),
    )
    options.push(withDescription('--help', 'print help'))
    return `    ${command.name}) flags=(${options.join(' ')}) values=(${command.choices.join(' ')}) ;;`
  })
  return `#compdef ${name}
# ${name} completion zsh: put it as _${name} into a directory of $fpath
_${name}() {
  local -a flags values
  if (( CURRENT == 2 )); then
    values=(${commands.map(command => withDescription(command.name, command.description)).join(' ')})
    _describe command values
    return
  fi
  case $words[2] in
${cases.join('\n')}
  esac
  if [[ $PREFIX == -* ]]; then _describe option flags
  elif (( $#values )) && compadd -a values; then return
  else _files; fi
}
_${name} "$@"
`
}

function fishScript(name: string, commands: readonly CommandInfo[]): string {
  const lines = commands.flatMap(command => {
    const complete = `complete -c ${name}`
    const afterCommand = `-n '__fish_seen_subcommand_from ${command.name}'`
    const noFiles = command.takesFile ? '' : ' -f'
    return [
      `${complete} -f -n __fish_use_subcommand -a ${command.name} -d ${fishQuoted(command.description)}`,
      ...command.choices.map(choice => `${complete}${noFiles} ${afterCommand} -a ${choice}`),
      ...command.options.map(({ flags, description, takesValue }) => {
        const names = flags.map(flag =>
          flag.startsWith('--') ? `-l ${flag.slice(2)}` : `-s ${flag.slice(1)}`,
        )
        const value = takesValue ? ' -r' : ''
        return `${complete} ${afterCommand} ${names.join(' ')}${value} -d ${fishQuoted(description)}`
      }),
    ]
  })
  return `# ${name} completion fish: put it into ~/.config/fish/completions/${name}.fish\n${lines.join('\n')}\n`
}

/** Quotes text for bash and zsh. */
function quoted(text: string): string {
  return `'${text.replaceAll("'", `'\\''`)}'`
}

function fishQuoted(text: string): string {
  return `'${text.replaceAll('\\', '\\\\').replaceAll("'", "\\'")}'`
}
