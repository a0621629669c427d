import { apiRequest, NotFoundError } from '../../cluster/api/index.ts'
import { messageOf, sleep, systemClock } from '../../base/tools/index.ts'
import { type ApiOptions, socketOf } from '../options/api-options.ts'
import { balancersAmong } from '../client/balancers.ts'
import { formatOf, interruptSignal, print, printJson, usesColour } from '../output/output.ts'
import {
  lineText,
  type Screen,
  type Size,
  silenceLines,
  reportLines,
  sourceText,
} from '../output/top-text.ts'
import type { CommandSpec } from '../options/command-spec.ts'

export const command: CommandSpec = {
  options: [],
  notes: 'q or Ctrl-C ends it. Without a terminal, it prints once.',
  examples: ['muster top'],
  connection: 'api',
  run: runTop,
}

const POLL_MS = 1_000
/**
 * The timeout for the agent's answer, so that a frozen agent does not leave old metrics on the screen.
 */
const ANSWER_MS_MAX = 3_000
const UNLIMITED: Size = { columns: Number.POSITIVE_INFINITY, rows: Number.POSITIVE_INFINITY }

/** Switches to the terminal's alternate screen and hides the cursor. Turns wrapping off, because wide characters can overflow a line. */
const ENTER = '\u001b[?1049h\u001b[?25l\u001b[?7l'
const LEAVE = '\u001b[?7h\u001b[?25h\u001b[?1049l'
const CTRL_C = '\u0003'

/** Shows the metrics of the dashboard until q or Ctrl-C. Without a terminal, prints them once. */
async function runTop(options: ApiOptions): Promise<void> {
  const socket = socketOf(options)
  const moment = await askForReport(socket)
  if (formatOf(options) === 'json') return printJson(moment)
  if (process.stdout.isTTY && process.env['TERM'] !== 'dumb') return await watch(socket, moment)
  const lines = [...reportLines(moment, UNLIMITED), { text: '' }, { text: sourceText(moment) }]
  print(lines.map(line => lineText(line, UNLIMITED.columns, false)).join('\n'))
}

async function watch(socket: string, first: Screen): Promise<void> {
  let moment = first
  let problem: string | undefined
  const draw = () => process.stdout.write(screenText(moment, problem))
  const quit = new AbortController()
  interruptSignal().addEventListener('abort', () => quit.abort())
  using _terminal = takeTerminal(draw, () => quit.abort())
  while (!quit.signal.aborted) {
    draw()
    try {
      await sleep(systemClock, POLL_MS, quit.signal)
      moment = await askForReport(socket, moment.report.node, quit.signal)
      problem = undefined
    } catch (failure) {
      problem = messageOf(failure)
    }
  }
}

function screenText(moment: Screen, problem: string | undefined): string {
  const size = { columns: process.stdout.columns || 80, rows: (process.stdout.rows || 24) - 1 }
  const lines = problem === undefined ? reportLines(moment, size) : silenceLines(problem, moment, size)
  const footer = {
    text: problem === undefined ? `q ends. ${sourceText(moment)}` : 'q ends.',
    style: 'faint',
  } as const
  const body = Array.from({ length: size.rows }, (_, row) => lines[row] ?? { text: '' })
  // Each row is erased and written by itself, so that the screen does not flicker.
  return [...body, footer]
    .map((line, row) => `\u001b[${row + 1}H\u001b[2K${lineText(line, size.columns, usesColour())}`)
    .join('')
}

function takeTerminal(onResize: () => void, onQuit: () => void): Disposable {
  const { stdin, stdout } = process
  const onKeys = (keys: Buffer) => {
    if (['q', 'Q', CTRL_C].some(key => keys.includes(key))) onQuit()
  }
  if (stdin.isTTY) stdin.setRawMode(true).on('data', onKeys)
  stdout.on('resize', onResize).write(ENTER)
  return {
    [Symbol.dispose]() {
      stdout.off('resize', onResize).write(LEAVE)
      if (stdin.isTTY) stdin.setRawMode(false).off('data', onKeys).pause()
    },
  }
}

/**
 * Fetches the report from the local agent. If this host is no balancer, tries the balancers in turn.
 * @param preferred the balancer to try first, because it sent the last report
 */
async function askForReport(socket: string, preferred?: string, quit?: AbortSignal): Promise<Screen> {
  const ask = async <T>(send: (signal: AbortSignal) => Promise<T>) => {
    const timeout = AbortSignal.timeout(ANSWER_MS_MAX)
    const signal = quit === undefined ? timeout : AbortSignal.any([quit, timeout])
    return await send(signal).catch((failure: unknown) => {
      throw timeout.aborted
        ? new Error(`the agent gives no answer in ${ANSWER_MS_MAX / 1_000} s`)
        : failure
    })
  }
  const askBalancer = async (node?: string): Promise<Screen> => {
    const moment = await ask(signal => apiRequest(socket, 'GET /v1/report', { node }, signal))
    if (moment.report.summary.status === 'ok' && !moment.traffic?.total.failed) return moment
    const query = { node, range: '10m' } as const
    const failures = ask(signal => apiRequest(socket, 'GET /v1/failures', query, signal))
    return { ...moment, failures: await failures.catch(() => undefined) }
  }
  try {
    return await askBalancer()
  } catch (failure) {
    if (!(failure instanceof NotFoundError)) throw failure
  }
  const { members } = await ask(signal => apiRequest(socket, 'GET /v1/members', {}, signal))
  const balancers = balancersAmong(members)
  let problem = 'this host is not a balancer, and hears none'
  for (const node of balancers.toSorted((a, b) => Number(b === preferred) - Number(a === preferred))) {
    try {
      return await askBalancer(node)
    } catch (failure) {
      problem = `cannot ask ${node}: ${messageOf(failure)}`
    }
  }
  throw new NotFoundError(
    `${problem}. On ${balancers.join(' or ') || 'a balancer'}, run \`muster top\``,
  )
}
