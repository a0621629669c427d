import { execFile, execFileSync, spawnSync } from 'node:child_process'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, onTestFinished, test } from 'vitest'
import { MUSTER } from '../../test/harness/programs.ts'
import { folderWith } from '../../test/support/folder-with.ts'
import { COMMON_COMMANDS, runMuster, buildFullProgram } from './program.ts'

const whole = await buildFullProgram()

test('muster up reads muster.yaml from the current directory', async () => {
  const cwd = mkdtempSync(join(tmpdir(), 'up-'))
  onTestFinished(() => rmSync(cwd, { recursive: true }))
  writeFileSync(join(cwd, 'muster.yaml'), 'nonsense: 1\n')
  const error = await new Promise(done => {
    execFile(process.execPath, [MUSTER, 'up'], { cwd }, (_failure, _output, text) => done(text))
  })
  expect(error).toContain('muster.yaml:1:1: unknown key "nonsense"')
})

const outputOf = (...args: string[]) =>
  execFileSync(process.execPath, [MUSTER, ...args], { encoding: 'utf8' })
const commandsIn = (help: string) => help.match(/(?<=^ {2})[a-z][\w-]*/gm)

test.each(['--help', 'help'])(
  'muster %s shows the common commands, and how to list the others',
  word => {
    const help = outputOf(word)
    expect(commandsIn(help)).toEqual(COMMON_COMMANDS)
    expect(help).toContain('muster help --all')
  },
)

test('a command that the short help leaves out is still suggested', async () => {
  await expect(runMuster(['membrs'])).rejects.toThrow('did you mean "members"?')
})

test('O43: muster --help lists backup and restore', () => {
  expect(commandsIn(outputOf('--help'))).toEqual(expect.arrayContaining(['backup', 'restore']))
})

test.each([
  ['ps', 'muster status'],
  ['exec', 'muster run SERVICE -- COMMAND'],
  ['ssh', 'muster run SERVICE -- sh'],
  ['shell', 'muster run SERVICE -- sh'],
  ['destroy', 'muster deploy --remove'],
  ['secrets', '.env.muster'],
  ['validate', 'muster deploy --dry-run'],
])('O43: muster %s points to %s', async (name, equivalent) => {
  await expect(runMuster([name])).rejects.toThrow(equivalent)
})

test.each(['status', 'logs', 'members', 'backup', 'volumes'])(
  "O43: in the wrong directory, muster %s points to the application's directory",
  name => {
    const { stderr } = spawnSync(process.execPath, [MUSTER, name], {
      cwd: folderWith({}),
      // Hides `systemctl`, so that an agent installed on this machine doesn't affect the test.
      env: { PATH: '/nonexistent' },
      encoding: 'utf8',
    })
    expect(stderr).toContain("in your application's directory")
    expect(stderr).not.toMatch(/agent\.sock|muster up/)
  },
)

test('muster help --all lists all commands in groups, starting with the everyday ones', () => {
  const help = outputOf('help', '--all')
  expect(commandsIn(help)).toEqual([...whole.commands.map(command => command.name()), 'help'])
  expect(help).toMatch(
    /\nEveryday operations:\n {2}status .*\n[^]*\nThe cluster:\n {2}members [^]*\nOther commands:\n/,
  )
  expect(help).not.toContain('\nCommands:')
})

test('every command has an example, and those that print data have the -o option', () => {
  const { commands } = whole
  const withoutJson = commands.filter(({ options }) => !options.some(({ long }) => long === '--output'))
  expect(withoutJson.map(command => command.name())).toEqual(['run', 'up', 'agent', 'completion'])
  for (const command of commands) {
    let help = ''
    command.configureOutput({ writeOut: text => void (help += text) }).outputHelp()
    expect(help).toMatch(/Example:\n {2}\$ .*muster /)
  }
})

test('muster agent only runs the arguments after -- as a service', async () => {
  await expect(runMuster(['agent', 'node', '--', 'app.js'])).rejects.toThrow(
    'unexpected argument "node"; write -- before a command',
  )
})
