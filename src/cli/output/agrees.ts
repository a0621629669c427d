import { createInterface } from 'node:readline/promises'

/** Asks a question that must be answered with yes. False without a terminal, and after Ctrl-C or Ctrl-D. */
export async function agrees(question: string): Promise<boolean> {
  if (!process.stdin.isTTY) return false
  const lines = createInterface({ input: process.stdin, output: process.stderr })
  const closed = new Promise<string>(resolve => lines.once('close', () => resolve('')))
  const answer = await Promise.race([lines.question(`${question} [y/N] `).catch(() => ''), closed])
  lines.close()
  return /^y(es)?$/i.test(answer)
}
