/** Generates secrets, and writes them in every form of quoting that people use. */
import * as fc from 'fast-check'

const SYMBOLS = `"'\`\\$#=!&*%@:;,|<>{}[]~-?/ \t\n`.split('')
const WORDS = 'a|n|t|Xk29|0|007|1.10|é|密|🔑|null|yes|${|${A}| #|: | a'.split('|')
const piece = fc.oneof(fc.constantFrom(...SYMBOLS), fc.constantFrom(...WORDS))

/** Many secrets are a symbol followed by letters, because the first character has the most meanings. */
export const secret = fc
  .oneof(
    fc.array(piece, { minLength: 1, maxLength: 6 }),
    fc.tuple(fc.constantFrom(...SYMBOLS), fc.constantFrom('', 'Xk29', 'a b')),
  )
  .map(pieces => pieces.join(''))

export function sampleSecrets(count: number): Promise<string[]> {
  return fc.sample(secret, { seed: 1, numRuns: count })
}

/** Each form returns undefined if the format's documented syntax gives these characters another meaning. */
type Form = (value: string) => string | undefined

const withoutSyntax =
  (syntax: RegExp, write: (value: string) => string): Form =>
  value =>
    syntax.test(value) ? undefined : write(value)

export const ENV_FORMS: Record<string, Form> = {
  plain: withoutSyntax(/^[\s"']|\s$|\n|[ \t]#/, value => value),
  single: withoutSyntax(/\\'|'\s*(#|$)|'.*\n/, value => `'${value}'`),
  'single with escapes': withoutSyntax(/\\'/, value => `'${value.replaceAll("'", "\\'")}'`),
  double: withoutSyntax(/\\[abfnrtv$"\\0]|"\s*(#|$)|".*\n/, value => `"${value}"`),
  'double with escapes': value => `"${value.replace(/["\\$]/g, '\\$&')}"`,
  'double on one line': value => `"${value.replace(/["\\$]/g, '\\$&').replaceAll('\n', '\\n')}"`,
  'joined as in a shell': withoutSyntax(/\\'|'\n/, value => `'${value.replaceAll("'", "'\\''")}'`),
  backticks: value => `\`${value}\``,
}

export const YAML_FORMS: Record<string, Form> = {
  plain: withoutSyntax(/^[\s"'|>]|^&\S*\s|\s$|\n|[ \t]#/, value => value),
  single: withoutSyntax(/\n|''|'\s+#/, value => `'${value}'`),
  'single with escapes': withoutSyntax(/\n/, value => `'${value.replaceAll("'", "''")}'`),
  double: withoutSyntax(/\n|\\[^!-.]|\\"|"\s+#/, value => `"${value}"`),
  'double with escapes': value => JSON.stringify(value),
  block: withoutSyntax(/^\s|\s$/, value => `|-\n        ${value.replaceAll('\n', '\n        ')}`),
}
