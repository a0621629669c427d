/** Components that display the agent's messages, which are written for a terminal. */

/**
 * Matches text that must stay on one line: a word with a hyphen, such as `web-1`, or a number with its
 * unit, such as `2 s`.
 */
const UNBROKEN = /(?<!\S)(\S{1,20}-\S{1,20}|-\w{1,20}|\S{0,9}\d (?:ms|s|m|min|h|d)[.,;:)]*)(?!\S)/

/**
 * Matches a command in backticks, or another program's output in quotation marks. The closing quotation
 * mark is missing if the message was truncated.
 */
const MARKED = /("(?:[^"\\]|\\.)*"?|`[^`]+`)/
const ESCAPED = /\\(["\\])/g

/** Shows a message, with its commands as code and its quotations without escape characters. */
export function Text({ text }: { text: string }) {
  const parts = text.split(MARKED) // The parts at odd indexes are the matches.
  return (
    <>
      {parts.map((part, index) => {
        if (index % 2 === 0) return <Words key={index} text={part} />
        if (part.startsWith('`')) return <Command key={index} text={part.slice(1, -1)} />
        return <Words key={index} text={unescapeQuotation(part)} />
      })}
    </>
  )
}

/** Typographic quotation marks keep the ends of the quotation apart from the marks inside it. */
function unescapeQuotation(quotation: string): string {
  if (quotation.match(ESCAPED) === null) return quotation
  return `“${quotation.slice(1).replace(/"$/, '”').replace(ESCAPED, '$1')}`
}

/** Shows text without allowing line breaks inside hyphenated words or between a number and its unit. */
function Words({ text }: { text: string }) {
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
