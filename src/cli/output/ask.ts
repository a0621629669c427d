import type { Question } from '../../application/index.ts'
import { printableLines, UsageError } from '../../base/tools/index.ts'

export function hasTerminal(): boolean {
  return process.stdin.isTTY === true && process.stderr.isTTY === true
}

/**
 * Prompts the user on the terminal and returns the answer. The answers to a multiple-choice question
 * are joined with spaces.
 * @throws UsageError if the user presses Ctrl-C or Escape
 */
export async function ask({
  text,
  default: initialValue,
  choices,
  isMany,
  isSecret,
  check,
}: Question): Promise<string> {
  const prompts = await import('@clack/prompts')
  // Escape control characters, because parts of the question come from the repository, which may be
  // untrusted.
  const common = { message: printableLines(text), output: process.stderr }
  const options = Object.entries(choices ?? {}).map(([value, label]) => ({
    value,
    label: printableLines(label),
  }))
  const prompt = () => {
    if (isMany)
      return prompts.multiselect({
        ...common,
        options,
        initialValues: initialValue.split(' ').filter(Boolean),
        required: false,
      })
    if (choices) return prompts.select({ ...common, options, initialValue })
    if (isSecret) return prompts.password(common).then(answer => answer || initialValue)
    return prompts.text({
      ...common,
      initialValue: printableLines(initialValue),
      validate: answer => check?.(answer ?? ''),
    })
  }
  const answer = await prompt()
  if (typeof answer === 'symbol') throw new UsageError('interrupted. No file was written')
  return [answer].flat().join(' ')
}
