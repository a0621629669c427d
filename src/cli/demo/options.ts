import { UsageError } from '../../base/tools/index.ts'
import { toChoice } from '../options/to-choice.ts'
import { toInteger } from '../options/to-integer.ts'
import { type Format, resolveOutputFormat, type OutputOptions } from '../output/output.ts'

const SETTINGS = ['template', 'seconds', 'rate'] as const
const TEMPLATES = ['slots', 'named', 'classic'] as const

/** The check fails if it sends fewer than this many requests per second. */
export const CHECK_RATE_MIN = 500

/** The validated options of `muster demo`. */
export interface DemoOptions {
  /**
   * True for `--check`, which performs all acts, prints a table and sets the exit status. It doesn't
   * need a terminal.
   */
  readonly check: boolean
  /**
   * True for `--keys`, which lets the user add, stop and kill servers. If neither this nor `check` is
   * set, the demo plays its scripted scenario.
   */
  readonly keys: boolean
  readonly template: (typeof TEMPLATES)[number]
  /** Length of the check. Each of its seven acts needs about five seconds. */
  readonly seconds: number
  readonly ratePerSecond: number
  /** The format of the check's table. */
  readonly output: Format
}

/** The options as they were typed. */
export interface TypedOptions
  extends OutputOptions,
    Partial<Record<(typeof SETTINGS)[number], string>> {
  readonly check?: boolean
  readonly keys?: boolean
}

/**
 * Validates the options, and fills in their defaults.
 * @throws UsageError
 */
export function parseDemoOptions(typed: TypedOptions): DemoOptions {
  const check = typed.check === true
  const keys = typed.keys === true
  const output = resolveOutputFormat(typed)
  if (check && keys) throw new UsageError('give only one of --check and --keys')
  if (output === 'json' && !check) throw new UsageError('-o json only works together with --check')
  const options = {
    check,
    keys,
    output,
    template: toChoice('--template', typed.template ?? 'slots', TEMPLATES),
    seconds: toInteger('seconds', typed.seconds ?? '60', 35, 3600),
    ratePerSecond: toInteger('rate', typed.rate ?? (check ? '600' : '50'), 1, 5000),
  }
  if (check && options.ratePerSecond < CHECK_RATE_MIN)
    throw new UsageError(`--rate: the check needs at least ${CHECK_RATE_MIN} requests per second`)
  const given = SETTINGS.find(name => typed[name] !== undefined)
  if (given !== undefined && !check && !keys)
    throw new UsageError(`--${given} is for --check${given === 'seconds' ? '' : ' and --keys'}`)
  return options
}
