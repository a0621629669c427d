import type { Random } from '../../src/base/tools/index.ts'

/** One input of a corpus. */
export interface Sample {
  readonly name: string
  readonly bytes: Uint8Array
}

/**
 * Decodes one input as an agent would. Returns true if the decoder accepted the input, and false if it
 * refused the input in the expected way. Any exception is a failure.
 */
export type Run<S extends Sample> = (
  sample: S,
  bytes: Uint8Array,
  random: Random,
) => boolean | Promise<boolean>

/** A decoder to fuzz. */
export interface Target<S extends Sample = Sample> {
  readonly name: string
  /** Selects the mutations that suit the format. */
  readonly family: 'binary' | 'text'
  readonly corpus: readonly S[]
  /** Keywords of a text format, which mutations insert verbatim. */
  readonly words?: readonly string[]
  /** Inputs are cut off here after mutation. Default 4096 bytes. */
  readonly bytesMax?: number
  /** The target's weight when the cases are divided among the targets. Fast targets get more. */
  readonly share: number
  /** The number of cases in `npm run test:slow`. They take two seconds or less. */
  readonly casesInTest: number
  /**
   * How many consecutive cases share one state, or 1 if the target is stateless. Replaying a case also
   * runs the earlier cases that share its state.
   */
  readonly stateCases: number
  /** Creates a decoder with fresh state. */
  start(random: Random): Run<S>
}

/**
 * Checks that a target's corpus and decoder use the same sample type, and then erases that type so that
 * all targets fit in one list.
 */
export function target<S extends Sample>(made: Target<S>): Target {
  return made as unknown as Target
}
