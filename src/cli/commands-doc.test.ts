import { readFileSync } from 'node:fs'
import { expect, test } from 'vitest'
import { COMMON_COMMANDS, buildFullProgram } from './program.ts'

const { commands } = await buildFullProgram()
const lines = readFileSync(new URL('../../docs/reference/commands.md', import.meta.url), 'utf8').split(
  '\n',
)
/** Options that many commands share. docs/reference/commands.md describes them only once. */
const SHARED = [
  '-output',
  '-o',
  '-socket',
  '-rpc-addr',
  '-rpc-auth',
  '-format',
  '-file',
  '-f',
  '-host',
  '-help',
  '-h',
]

const isIn = (text: string) => (flag: string) => new RegExp(`(?<![\\w-])-?${flag}(?![\\w-])`).test(text)

/**
 * Returns a command's flags. Long flags are returned with a single dash, because
 * docs/reference/commands.md may write them with one dash or two.
 */
function flagsOf(name: string): string[] {
  const options = commands.find(command => command.name() === name)?.options ?? []
  return options
    .filter(({ hidden }) => !hidden)
    .flatMap(({ short, long }) => [short, long?.replace('--', '-')].filter(flag => flag !== undefined))
}

test('docs/reference/commands.md begins with the commands of muster --help', () => {
  const names = lines.flatMap(line => /^\| \[`muster ([a-z-]+)/.exec(line)?.[1] ?? [])
  expect(names).toEqual(COMMON_COMMANDS)
})

test('docs/reference/commands.md has the same groups as muster help --all, in the same order', () => {
  const groups = new Set(commands.map(command => `## ${command.helpGroup().replace(':', '')}`))
  expect(lines.filter(line => line.startsWith('## '))).toEqual([...groups])
})

test('docs/reference/commands.md describes every command and every flag', () => {
  const missing = commands.flatMap(command => {
    const name = command.name()
    const about = lines.filter(line => line.includes(`\`muster ${name}`))
    if (about.length === 0) return [name]
    const isTold = isIn(['agent', 'up', 'history'].includes(name) ? lines.join('\n') : about.join('\n'))
    const own = flagsOf(name).filter(flag => !SHARED.includes(flag))
    return own.filter(flag => !isTold(flag)).map(flag => `${name} ${flag}`)
  })
  expect(missing).toEqual([])
  expect(SHARED.filter(flag => !isIn(lines.join('\n'))(flag))).toEqual([])
})
