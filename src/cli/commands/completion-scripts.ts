/** Generates the shells' completion scripts from the list of commands. */
import type { Command } from 'commander'
import { quote } from 'shlex'

export const SHELLS = ['bash', 'zsh', 'fish'] as const
type Shell = (typeof SHELLS)[number]

interface CommandInfo {
  readonly name: string
  readonly description: string
  /** Possible values of the first argument. Empty if any text is allowed. */
  readonly choices: readonly string[]
  readonly options: readonly {
    readonly flags: readonly string[]
    readonly description: string
    readonly takesValue: boolean
    readonly choices: readonly string[]
  }[]
}

/** Makes a script that completes commands, options and file names. */
export function completionScript(shell: Shell, program: Command): string {
  const commands = program.commands.map(toCommandInfo)
  if (shell === 'bash') return bashScript(program.name(), commands)
  return shell === 'zsh' ? zshScript(program.name(), commands) : fishScript(program.name(), commands)
}

function toCommandInfo(command: Command): CommandInfo {
  return {
    name: command.name(),
    description: command.description(),
    choices: command.registeredArguments[0]?.argChoices ?? [],
    options: command.options
      .filter(({ hidden }) => !hidden)
      .map(option => ({
        flags: [option.short, option.long].filter(flag => flag !== undefined),
        description: option.description,
        takesValue: option.required || option.optional,
        choices: option.argChoices ?? [],
      })),
  }
}

/** Returns the cases of a shell's `case` statement for the options that have a list of values. */
function listValueCases(commands: readonly CommandInfo[], format: (values: string) => string): string {
  const cases = commands
    .flatMap(({ options }) => options)
    .filter(({ choices }) => choices.length > 0)
    .map(({ flags, choices }) => `    ${flags.join('|')}) values=${format(choices.join(' '))} ;;`)
  return [...new Set(cases)].join('\n')
}

function bashScript(name: string, commands: readonly CommandInfo[]): string {
  const cases = commands.map(command => {
    const flags = [...command.options.flatMap(option => option.flags), '--help'].join(' ')
    return `    ${command.name}) flags=${quote(flags)} values=${quote(command.choices.join(' '))} ;;`
  })
  return `# ${name} completion bash: source it, or save it as /etc/bash_completion.d/${name}
_${name}() {
  local word=\${COMP_WORDS[COMP_CWORD]} flags= values=
  if [ "$COMP_CWORD" -eq 1 ]; then
    values=${quote(commands.map(command => command.name).join(' '))}
  else case \${COMP_WORDS[1]} in
${cases.join('\n')}
  esac; fi
  case \${COMP_WORDS[COMP_CWORD-1]} in
${listValueCases(commands, quote)}
  esac
  [[ $word == -* ]] && values=$flags
  COMPREPLY=($(compgen -W "$values" -- "$word"))
}
complete -o default -F _${name} ${name}
`
}

function zshScript(name: string, commands: readonly CommandInfo[]): string {
  const withDescription = (text: string, description: string) =>
    quote(`${text.replaceAll(':', '\\:')}:${description}`)
  const cases = commands.map(command => {
    const options = command.options.flatMap(({ flags, description }) =>
      flags.map(flag => withDescription(flag, description)),
    )
    options.push(withDescription('--help', 'print help'))
    return `    ${command.name}) flags=(${options.join(' ')}) values=(${command.choices.join(' ')}) ;;`
  })
  return `#compdef ${name}
# ${name} completion zsh: save it as _${name} in a directory on your $fpath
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
  case $words[CURRENT-1] in
${listValueCases(commands, values => `(${values})`)}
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
    return [
      `${complete} -f -n __fish_use_subcommand -a ${command.name} -d ${quoteForFish(command.description)}`,
      ...command.choices.map(choice => `${complete} -f ${afterCommand} -a ${choice}`),
      ...command.options.map(({ flags, description, takesValue, choices }) => {
        const names = flags.map(flag =>
          flag.startsWith('--') ? `-l ${flag.slice(2)}` : `-s ${flag.slice(1)}`,
        )
        const value = choices.length > 0 ? ` -x -a '${choices.join(' ')}'` : takesValue ? ' -r' : ''
        return `${complete} ${afterCommand} ${names.join(' ')}${value} -d ${quoteForFish(description)}`
      }),
    ]
  })
  return `# ${name} completion fish: save it as ~/.config/fish/completions/${name}.fish\n${lines.join('\n')}\n`
}

function quoteForFish(text: string): string {
  return `'${text.replaceAll('\\', '\\\\').replaceAll("'", "\\'")}'`
}
