import { execFileSync } from 'node:child_process'
import { expect, test } from 'vitest'
import { splitCommandLine } from './shell-words.ts'

const PARTS = String.raw`a|é| |''|""|"x y"|"'"|'a\\b'|'\"'|'\$'|"\\"|"\""|"\$"|"\n"|\ |\\`.split('|')

test("a container's command is split into the same words as in a shell, for any combination of quotes", () => {
  const line = PARTS.flatMap(first => PARTS.map(second => `${first}${second}z`)).join(' ')
  expect(splitCommandLine(`^a$"b" c$'d'`)).toEqual(['^a$b', 'c$d'])
  const printed = execFileSync('sh', ['-c', `printf '%s\\0' ${line}`], { encoding: 'utf8' })
  expect(splitCommandLine(line)).toEqual(printed.split('\0').slice(0, -1))
})
