/** Components that control where lines may break in text. */

/**
 * Matches text that must stay on one line: a word with a hyphen, such as `web-1`, or a number with its
 * unit, such as `2 s`.
 */
const UNBROKEN = /(?<!\S)(\S{1,20}-\S{1,20}|-\w{1,20}|\S{0,9}\d (?:ms|s|m|min|h|d)[.,;:)]*)(?!\S)/

/** Shows text without allowing line breaks inside hyphenated words or between a number and its unit. */
export function Text({ text }: { text: string }) {
  const parts = text.split(UNBROKEN) // The parts at odd indexes are the matches.
  return (
    <>{parts.map((part, index) => (index % 2 === 0 ? part : <NoWrap key={index} text={part} />))}</>
  )
}

/** Shows a command that users can copy. Lines break only between its words. */
export function Command({ text }: { text: string }) {
  return (
    <code>
      {text.split(' ').map((word, index) => [index > 0 && ' ', <NoWrap key={index} text={word} />])}
    </code>
  )
}

function NoWrap({ text }: { text: string }) {
  return <span class="whole">{text}</span>
}
