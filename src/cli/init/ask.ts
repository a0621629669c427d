import { createInterface } from 'node:readline'
import { MusterError } from '../../base/tools/index.ts'
import type { InitOptions } from './options.ts'

/** The questions were not answered. Nothing was written. */
export class UnansweredError extends MusterError {
  readonly code = 'INIT_UNANSWERED'
}

const ROLE = `What does this host do?
  1  It runs an application.
  2  It is a balancer: it takes the requests, and sends them to the applications.
  3  Both.
1, 2 or 3: `

const BALANCER_KEY =
  'The balancer key, from /etc/muster/muster.yaml of another balancer. If there is none, Enter: '

/**
 * Asks what this host does, what it runs, and which host it joins.
 * @param given the options from the command line. With `--join`, the question about the host is skipped
 * @throws UnansweredError if the input ends, for example after Ctrl-C
 */
export async function askQuestions(
  given: Pick<InitOptions, 'dir' | 'join'>,
  input: NodeJS.ReadableStream = process.stdin,
  output: NodeJS.WritableStream = process.stderr,
): Promise<Partial<InitOptions>> {
  const terminal = createInterface({ input, output })
  const lines = terminal[Symbol.asyncIterator]()
  const ask = async (question: string, valid = /^/): Promise<string> => {
    terminal.setPrompt(question)
    terminal.prompt()
    const { value = '', done } = await lines.next()
    if (done === true) throw new UnansweredError('muster init was ended. Nothing was written')
    const answer = value.trim()
    return valid.test(answer) ? answer : ask(question, valid)
  }
  try {
    const role = await ask(ROLE, /^[123]$/)
    const balancer = role !== '1'
    const command = `Which command starts the application in ${given.dir}? For example, node app.js: `
    const app = role === '2' ? {} : { run: await ask(command, /./) }
    if (given.join.length > 0) return { ...app, balancer }
    const peer = await ask('The address of a host that runs Muster already. If there is none, Enter: ')
    if (peer === '') return { ...app, balancer }
    const key = await ask(`The ring key of ${peer}, which muster keys --list shows there: `)
    const balancerKey = balancer && (await ask(BALANCER_KEY))
    return { ...app, balancer, join: [peer], ...(key && { key }), ...(balancerKey && { balancerKey }) }
  } finally {
    terminal.close()
  }
}
