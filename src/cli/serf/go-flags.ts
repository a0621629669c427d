import { quote } from './go-text.ts'

/** A `list` option collects all its values. For other kinds, the last value counts. */
type FlagKind = 'boolean' | 'text' | 'list' | 'duration' | 'integer'

/** The kind of each flag of a command, by its name. */
export type FlagSpec = Readonly<Record<string, FlagKind>>

interface FlagValues {
  boolean: boolean
  text: string
  list: readonly string[]
  /** In nanoseconds. */
  duration: number
  integer: number
}

/** The values of the flags that were given. */
export type Flags<S extends FlagSpec> = { readonly [K in keyof S]?: FlagValues[S[K]] }

type ParsedFlags<S extends FlagSpec> =
  | {
      readonly flags: Flags<S>
      /** The arguments after the options. */
      readonly rest: readonly string[]
      /** The options in the order of the command line. */
      readonly given: readonly GivenFlag[]
    }
  /** The error message. Undefined for `-h` and `-help`, which ask for the help. */
  | { readonly failure: string | undefined }

/** An option of the command line. A boolean option without a value has the value `true`. */
export interface GivenFlag {
  readonly name: string
  readonly value: string
}

/**
 * Parses options as Go's `flag` package does: `-name=value` or `-name value`, with one or two
 * dashes. Booleans take a value only with `=`. The options end at `--`, or at the first
 * argument that is not an option.
 */
export function parseFlags<S extends FlagSpec>(spec: S, args: readonly string[]): ParsedFlags<S> {
  const flags: Record<string, unknown> = {}
  const given: GivenFlag[] = []
  const rest = [...args]
  while (rest[0]?.startsWith('-') && rest[0] !== '-') {
    const text = rest.shift() as string
    if (text === '--') break
    const option = splitOption(text)
    if (option === undefined) return { failure: `bad flag syntax: ${text}` }
    const kind = Object.hasOwn(spec, option.name) ? spec[option.name] : undefined
    if (kind === undefined) {
      const isHelp = option.name === 'h' || option.name === 'help'
      return { failure: isHelp ? undefined : `flag provided but not defined: -${option.name}` }
    }
    const value = option.value ?? (kind === 'boolean' ? 'true' : rest.shift())
    if (value === undefined) return { failure: `flag needs an argument: -${option.name}` }
    const failure = setFlag(flags, option.name, kind, value)
    if (failure !== undefined) return { failure }
    given.push({ name: option.name, value })
  }
  return { flags: flags as Flags<S>, rest, given }
}

/** Splits `-name=value` or `-name`. Returns undefined for text that is not an option. */
function splitOption(text: string): { name: string; value: string | undefined } | undefined {
  const [, name, value] = /^--?([^-=][^=]*)(?:=(.*))?$/s.exec(text) ?? []
  return name === undefined ? undefined : { name, value }
}

/** Parses and sets an option. Returns an error message if the value is invalid. */
function setFlag(
  flags: Record<string, unknown>,
  name: string,
  kind: FlagKind,
  text: string,
): string | undefined {
  if (kind === 'list') {
    flags[name] = [...((flags[name] as string[] | undefined) ?? []), text]
    return undefined
  }
  const value = PARSERS[kind](text)
  if (!(value instanceof Error)) {
    flags[name] = value
    return undefined
  }
  // Go's message for booleans is different.
  if (kind === 'boolean') return `invalid boolean value ${quote(text)} for -${name}: ${value.message}`
  return `invalid value ${quote(text)} for flag -${name}: ${value.message}`
}

const PARSE_ERROR = new Error('parse error')

/** A parser for each kind of option. For invalid text, it returns an error. */
const PARSERS = {
  text: (text: string) => text,
  boolean(text: string): boolean | Error {
    if (['1', 't', 'T', 'true', 'TRUE', 'True'].includes(text)) return true
    return ['0', 'f', 'F', 'false', 'FALSE', 'False'].includes(text) ? false : PARSE_ERROR
  },
  /** Accepts decimal, hexadecimal, octal and binary numbers, as Go does. */
  integer(text: string): number | Error {
    // Go allows underscores, as in 1_000 and 0x_ff.
    const withoutUnderscores = text.replace(/(?<=[\da-zA-Z])_(?=[\da-zA-Z])/g, '')
    const syntax = /^([+-]?)(0[xX][\da-fA-F]+|0[bB][01]+|0[oO][0-7]+|0[0-7]*|[1-9]\d*)$/
    const [, sign, digits] = syntax.exec(withoutUnderscores) ?? []
    if (digits === undefined) return PARSE_ERROR
    const isOctal = /^0[0-7]+$/.test(digits) // the older form, such as 017
    const absolute = BigInt(isOctal ? `0o${digits.slice(1)}` : digits)
    const value = sign === '-' ? -absolute : absolute
    if (value > INT64_MAX || value < -INT64_MAX - 1n) return new Error('value out of range')
    return Number(value)
  },
  duration: (text: string): number | Error => parseDurationNs(text) ?? PARSE_ERROR,
} as const

const INT64_MAX = 2n ** 63n - 1n
const NANOSECONDS = new Map([
  ['ns', 1],
  ['us', 1e3],
  ['µs', 1e3],
  ['μs', 1e3], // the Greek letter, which looks the same
  ['ms', 1e6],
  ['s', 1e9],
  ['m', 60e9],
  ['h', 3600e9],
])

/**
 * Parses a duration as Go does, for example `1h30m` or `-5s`.
 * @returns nanoseconds; undefined if the text is invalid
 */
export function parseDurationNs(text: string): number | undefined {
  const duration = /^([+-]?)(0|(?:(?:\d+\.?\d*|\.\d+)(?:ns|us|µs|μs|ms|s|m|h))+)$/
  const [, sign, amounts] = duration.exec(text) ?? []
  if (amounts === undefined) return undefined
  let sum = 0
  for (const [, amount, unit = ''] of amounts.matchAll(/([\d.]+)([a-zµμ]+)/g))
    sum += Number(amount) * (NANOSECONDS.get(unit) ?? 0)
  if (sum > Number(INT64_MAX)) return undefined
  return sign === '-' ? -sum : sum
}
