import { formatOf, type OutputOptions, print, printMessage } from './output.ts'
import { printable, printableLines } from './table.ts'

/**
 * The output of a command that exists both in `muster` and in `muster serf`. Under `muster serf`, all
 * text goes to standard output unchanged.
 */
export interface Printer {
  /** Prints one line of the result. `payload` follows it, and can have several lines. */
  data(line: string, payload?: Uint8Array): void
  /** Prints one line that says what happens. */
  message(line: string): void
}

/** A printer that prints nothing. It is used when a command prints JSON instead of text. */
export const SILENT: Printer = { data() {}, message() {} }

/** Returns Muster's printer: data on standard output, messages on standard error, no control characters. */
export function printerFor(options: OutputOptions): Printer {
  if (formatOf(options) === 'json') return SILENT
  const oneLine = (line: string) => line.split('\t').map(printable).join('\t')
  return {
    data: (line, payload = new Uint8Array()) =>
      print(oneLine(line) + printableLines(Buffer.from(payload).toString())),
    message: line => printMessage(oneLine(line)),
  }
}
