/** `muster top` in a real terminal, which the program `script` provides. */
// @module-tag long
import { spawn } from 'node:child_process'
import { randomBytes } from 'node:crypto'
import { once } from 'node:events'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, onTestFinished, test } from 'vitest'
import { programPath } from '../../lab/harness/programs.ts'
import { LONG_TIMEOUT_CHECK, Tier, type TierAgent, untilReady } from '../../lab/harness/tier.ts'
import { eventually } from '../../lab/harness/wait.ts'

const ESC = '\u001b'

function openTop(tier: Tier, agent: TierAgent, env: object = {}) {
  const ttyFile = join(tier.directory, 'tty')
  const top = `${process.execPath} ${tier.program} top --socket ${agent.socket}`
  const command = `tty >${ttyFile}; stty cols 100 rows 30; ${top}; echo "status $?"; stty -a`
  const child = spawn(programPath('script'), ['-qc', command, '/dev/null'], {
    env: { ...process.env, TERM: 'xterm', NO_COLOR: '', ...env },
  })
  onTestFinished(() => void child.kill('SIGKILL'))
  let output = ''
  child.stdout.setEncoding('utf8').on('data', (text: string) => (output += text))
  const screen = () => output.slice(output.lastIndexOf(`${ESC}[1H`))
  return {
    until: (isGood: (screen: string) => boolean) => eventually(screen, isGood),
    resize: (rows: number) =>
      tier.exec('stty', '-F', readFileSync(ttyFile, 'utf8').trim(), 'rows', `${rows}`),
    /** Presses a key that ends the command. @returns the output after the terminal's own screen is back */
    async endWith(key: string) {
      child.stdin.write(key)
      await once(child, 'close')
      return output.split(`${ESC}[?25h${ESC}[?1049l`)[1]
    },
  }
}

test('muster top follows the size of the terminal, outlives the agent, and q restores the terminal', async () => {
  await using tier = await Tier.open()
  tier.defaultKey = undefined
  const lb = tier.balancer({}, {}, LONG_TIMEOUT_CHECK)
  const web = tier.backend('web-2', 2)
  await untilReady(lb, ['web-2'])
  expect(await tier.ask(lb, 'top')).toMatch(/^[^\p{C}]+\n.*1 of 1 server in traffic\n +● web-2/su)
  await expect(tier.ask(web, 'top')).rejects.toThrow(/ring key.*On lb, run `muster top`/)

  const top = openTop(tier, lb)
  await top.until(screen => screen.includes('● web-2') && screen.includes(`${ESC}[30H`))
  await top.resize(12)
  await top.until(screen => screen.includes('q ends') && !screen.includes(`${ESC}[13H`))
  await tier.signal('lb', 'STOP')
  await top.until(screen => screen.includes('gives no answer') && !screen.includes('● web-2'))
  await tier.signal('lb', 'KILL')
  await top.until(screen => screen.includes('no agent answers'))
  tier.startAgain('lb', 1)
  await top.until(screen => screen.includes('● web-2'))
  expect(await top.endWith('q')).toMatch(/^status 0.* icanon .* echo /s)
})

test('muster top on another host shows a deploy, until its command is killed', async () => {
  await using tier = await Tier.open()
  const cluster = { encrypt: randomBytes(32).toString('base64') }
  const lb = tier.balancer(cluster, {}, LONG_TIMEOUT_CHECK)
  const web = tier.backend('web-2', 2, { cluster })
  tier.backend('web-3', 3, { cluster })
  await untilReady(lb, ['web-2', 'web-3'])
  const top = openTop(tier, web, { NO_COLOR: '1' })
  tier.run('deploy', [
    process.execPath,
    tier.program,
    'restart',
    'web',
    '--all-hosts',
    '--socket',
    web.socket,
  ])
  const shown = await top.until(screen =>
    screen.includes('Deploying web: 0 of 2 hosts done, now web-2'),
  )
  expect(shown).not.toContain(`${ESC}[0m`)
  await tier.signal('deploy', 'KILL')
  await top.until(screen => screen.includes('q ends') && !screen.includes('Deploying web'))
  expect(await top.endWith('\u0003')).toMatch(/^status 0.* icanon .* echo /s)
})
