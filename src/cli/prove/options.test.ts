import { Command } from 'commander'
import { expect, test } from 'vitest'
import { splitAtDoubleDash } from '../options/command-spec.ts'
import { runMuster } from '../program.ts'
import { command } from './command.ts'
import { type ProveCommand, parseProveCommand } from './options.ts'

/** Parses the arguments of `muster prove` without running the command. */
function parseProve(words: readonly string[]): ProveCommand {
  const muster = new Command()
    .exitOverride()
    .enablePositionalOptions()
    .configureOutput({ writeErr() {} })
  const prove = muster.command('prove [arguments...]')
  for (const option of command.options) prove.addOption(option)
  muster.parse(['prove', ...words], { from: 'user' })
  const { args, program } = splitAtDoubleDash(prove)
  return parseProveCommand(prove.opts(), args, program)
}

test('everything after -- is the command, even arguments that look like options', () => {
  const read = parseProve([
    '--url',
    'http://site/',
    '--rate',
    '7',
    '--',
    'deploy',
    '--rate',
    '9',
    '--',
    'x',
  ])
  expect(read).toMatchObject({
    kind: 'run',
    rate: 7,
    command: ['deploy', '--rate', '9', '--', 'x'],
    tailMs: 2000,
  })
})

test('scenarios have their own defaults', () => {
  expect(parseProve(['churn', '--seed', '7'])).toMatchObject({
    kind: 'scenario',
    rate: 25,
    durationMs: 60_000,
    seed: 7,
    kinds: ['close', 'keep-alive', 'post', 'browser', 'upload', 'http2', 'websocket'],
  })
})

test('the arguments of mark and kill-begins are passed on unchanged', () => {
  expect(parseProve(['mark', 'second', 'act'])).toEqual({
    kind: 'tell',
    words: ['mark', 'second', 'act'],
  })
  expect(parseProve(['kill-begins'])).toEqual({ kind: 'tell', words: ['kill-begins'] })
})

test('invalid options are refused with an error that names them', async () => {
  const site = ['--url', 'http://site/']
  for (const [args, words] of [
    [['--rate', '5', '--', 'x'], /--url: is missing/],
    [['--url', 'ftp://site/'], /not http/],
    [[...site, '--'], /the command after -- is missing/],
    [[...site, 'deploy.sh'], /"deploy.sh" is not one of churn/],
    [[...site, '--rate', '0'], /whole number from 1/],
    [[...site, '--kinds', 'get'], /"get" is not one of close/],
    [[...site, '--duration', '5'], /not a duration/],
    [[...site, '--duration', '5s', '--', 'x'], /cannot be combined with a COMMAND/],
    [[...site, '--seed', '5'], /only for scenarios/],
    [['churn', ...site], /--url only applies to tests of your own site/],
    [['churn', '--', 'x'], /does not accept a COMMAND/],
    [['churn', 'more'], /after --/],
  ] as const)
    expect(() => parseProve(args)).toThrow(words)
  await expect(runMuster(['prove', ...site, '-o', 'yaml'])).rejects.toThrow('yaml')
})
