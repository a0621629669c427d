/** A fake option that simulates an operator who repeats a refused command with its consent tokens. */
export const ACCEPT = '--accept-what-it-asks'

/** Returns `--accept TOKEN` for each distinct token in a command's output. */
export function acceptOptionsIn(output: string): string[] {
  return [...new Set(output.match(/(?<=--accept )[0-9a-f]{8}/g))].flatMap(token => ['--accept', token])
}

/**
 * Runs a command. If its arguments include `ACCEPT` and the command is refused, runs it again with the
 * consent tokens that it printed.
 */
export async function runAccepting<Result extends { status: number | null; output: string }>(
  args: readonly string[],
  run: (args: string[]) => Promise<Result>,
): Promise<Result> {
  const plain = args.filter(word => word !== ACCEPT)
  const first = await run(plain)
  const options = acceptOptionsIn(first.output)
  return args.includes(ACCEPT) && first.status === 2 && options.length > 0
    ? await run([...plain, ...options])
    : first
}
