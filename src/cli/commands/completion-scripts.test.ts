import { execFileSync } from 'node:child_process'
import { Argument, Command, Option } from 'commander'
import { expect, test } from 'vitest'
import { completionScript, SHELLS } from './completion-scripts.ts'
import { buildFullProgram } from '../program.ts'

const whole = await buildFullProgram()

function program(): Command {
  const muster = new Command('muster')
  const members = muster.command('members').description("list the cluster's members")
  members.addOption(new Option('-o, --output <FORMAT>', 'text or json')).option('--watch', 'stay')
  muster.command('monitor').description('follow')
  muster.command('completion').addArgument(new Argument('<shell>', 'which').choices(SHELLS))
  return muster
}

/** Returns bash's completions for the last of `words`. */
function offered(...words: string[]): string {
  return offeredBy(completionScript('bash', program()), ...words)
}

function offeredBy(script: string, ...words: string[]): string {
  const ask = `${script}
COMP_WORDS=("$@"); COMP_CWORD=$(($#-1)); COMPREPLY=(); _muster; echo "\${COMPREPLY[@]}"`
  return execFileSync('bash', ['-c', ask, 'bash', ...words], { encoding: 'utf8' }).trim()
}

test('bash completes commands, options and argument values, and falls back to file names', () => {
  expect(offered('muster', 'm')).toBe('members monitor')
  expect(offered('muster', 'members', '-')).toBe('-o --output --watch --help')
  expect(offered('muster', 'members', '--w')).toBe('--watch')
  expect(offered('muster', 'completion', 'z')).toBe('zsh')
  expect(offered('muster', 'members', 'x')).toBe('')
})

test('the shell also completes the options and scenarios of demo and prove', () => {
  const script = completionScript('bash', whole)
  expect(offeredBy(script, 'muster', 'demo', '--')).toBe(
    '--keys --check --template --seconds --rate --output --help',
  )
  expect(offeredBy(script, 'muster', 'prove', '--ws')).toBe('--ws-path --ws-life')
  expect(offeredBy(script, 'muster', 'prove', 'c')).toBe('churn crash')
  expect(completionScript('fish', whole)).toContain(
    "__fish_seen_subcommand_from demo' -l seconds -r -d 'length of the check in seconds, 35 to 3600 (default: 60)'",
  )
})

test('every shell completes the values of -o (N14)', () => {
  expect(offeredBy(completionScript('bash', whole), 'muster', 'status', '-o', '')).toBe('text json')
  expect(completionScript('zsh', whole)).toContain('-o|--output) values=(text json) ;;')
  expect(completionScript('fish', whole)).toContain("-s o -l output -x -a 'text json'")
})

test('zsh gets a function that completes all commands, with descriptions', () => {
  const script = completionScript('zsh', program())
  expect(script).toMatch(/^#compdef muster\n/)
  expect(script).toContain(`'members:list the cluster'"'"'s members'`)
  expect(script).toContain(
    "members) flags=('-o:text or json' '--output:text or json' --watch:stay '--help:print help')",
  )
})

test('fish gets one line for each command, option and value', () => {
  const lines = completionScript('fish', program()).split('\n')
  expect(lines).toContain(
    "complete -c muster -f -n __fish_use_subcommand -a members -d 'list the cluster\\'s members'",
  )
  expect(lines).toContain(
    "complete -c muster -n '__fish_seen_subcommand_from members' -s o -l output -r -d 'text or json'",
  )
  expect(lines).toContain("complete -c muster -f -n '__fish_seen_subcommand_from completion' -a fish")
})
