import { createInterface } from 'node:readline/promises'

/**
 * Asks a yes/no question, and returns true if the user answers yes. Returns false if there is no
 * terminal, or if the user presses Ctrl-C or Ctrl-D.
 */
export async function askForConfirmation(question: string): Promise<boolean> {
  if (!process.stdin.isTTY) return false
  const lines = createInterface({ input: process.stdin, output: process.stderr })
  const closed = new Promise<string>(resolve => lines.once('close', () => resolve('')))
  const answer = await Promise.race([lines.question(`${question} [y/N] `).catch(() => ''), closed])
  lines.close()
  return /^y(es)?$/i.test(answer)
}
