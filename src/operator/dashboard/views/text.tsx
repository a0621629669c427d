/** Texts that break lines only at good places. */

/** Matches a word with a hyphen, such as `web-1`, and a number with its unit, such as `2 s`. */
const UNBROKEN = /(?<!\S)(\S{1,20}-\S{1,20}|-\w{1,20}|\S{0,9}\d (?:ms|s|m|min|h|d)[.,;:)]*)(?!\S)/

/** Shows a text, and keeps the parts together that a line break would make hard to read. */
export function Text({ text }: { text: string }) {
  const parts = text.split(UNBROKEN) // every second part is a match
  return <>{parts.map((part, index) => (index % 2 === 0 ? part : <Whole key={index} text={part} />))}</>
}

/** Shows a command that users can copy. Lines break only between its words. */
export function Command({ text }: { text: string }) {
  return (
    <code>
      {text.split(' ').map((word, index) => [index > 0 && ' ', <Whole key={index} text={word} />])}
    </code>
  )
}

function Whole({ text }: { text: string }) {
  return <span class="whole">{text}</span>
}
