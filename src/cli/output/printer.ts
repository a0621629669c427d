import { formatOf, type OutputOptions, print, printMessage } from './output.ts'
import { printable, printableLines } from './table.ts'

/**
 * Takes the text of a command that `muster` and `muster serf` both have. Serf's command line prints
 * all of it unchanged on standard output.
 */
export interface Printer {
  /** Prints one line of the result. `payload` follows it, and can have several lines. */
  data(line: string, payload?: Uint8Array): void
  /** Prints one line that says what happens. */
  message(line: string): void
}

/** For a command that prints JSON instead of text. */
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
