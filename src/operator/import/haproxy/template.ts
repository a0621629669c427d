import { classifyBinds, parseStructure } from '../../../balancer/haproxy/index.ts'
import type { ImportDifference } from '../differences.ts'
import type { ImportResult, SourceFile } from '../imported.ts'
import { type MemberLoop, type Pool, buildPools } from './members.ts'
import { checkObsoleteKeyword } from './old-keywords.ts'
import {
  findSetting,
  indentOf,
  isHttp,
  formatLineLabel,
  type CfgLine,
  parseCfgLines,
  mayHoldSecret,
  type Remark,
  type CfgSection,
  parseCfgSections,
} from './sections.ts'
import { listEnvironmentRemarks } from './runtime-environment.ts'

/**
 * A part of the template: one line, or a loop over the members of a pool. With one member in each pool,
 * each part renders to exactly one line.
 */
interface TemplatePart {
  readonly text: string
  readonly origin: CfgLine
}

/**
 * Converts a `haproxy.cfg` to a template by copying its lines and adding a loop over the pool's members
 * to each backend. Any other change requires a `Remark`, which tells the operator about the difference.
 */
export function importHaproxy({ path, text }: SourceFile): ImportResult {
  const lines = parseCfgLines(text)
  const sections = parseCfgSections(lines)
  const pools = buildPools(sections, escapeBraces)
  const remarks = [
    ...listEnvironmentRemarks(lines, path),
    ...lines.flatMap(line => checkObsoleteKeyword(line) ?? []),
    ...sections.flatMap(addIdleCloseOption),
    ...pools.flatMap(({ loops }) => loops.flatMap(loop => loop.remarks)),
  ]
  const parts = buildTemplateParts(lines, remarks, pools)
  const template = parts.map(part => `${part.text}\n`).join('')
  const toDifference = ({ line, effect, advice, detail }: Remark): ImportDifference => ({
    path,
    line: line.number,
    text: detail === undefined ? formatLineLabel(line) : `${formatLineLabel(line)} (${detail})`,
    advice,
    effect,
  })
  const differences = remarks.sort((a, b) => a.line.number - b.line.number).map(toDifference)
  const pooled = new Map(pools.map(({ name, settings }) => [name, settings]))
  if (classifyBinds(parseStructure(template)) !== 'always') {
    const line = lines.find(({ words }) => words[0] === 'bind')
    const refusal = {
      path,
      line: line?.number,
      text: line ? formatLineLabel(line) : '',
      advice: NO_BIND_ADVICE,
      effect: 'refused',
    } as const
    return { differences: [...differences, refusal] }
  }
  return {
    template,
    pools: pooled,
    differences,
    explain: (output, name) => parseHaproxyErrors(output, name, parts, path),
  }
}

const NO_BIND_ADVICE =
  'Muster needs a frontend that is not disabled and has a bind line outside any conditional block (.if). If HAProxy reads several files, concatenate them: cat FILE… >all.cfg'

function buildTemplateParts(
  lines: readonly CfgLine[],
  remarks: readonly Remark[],
  pools: readonly Pool[],
): TemplatePart[] {
  const byLine = Map.groupBy(remarks, ({ line }) => line)
  const loops = new Map(
    pools.flatMap(pool => pool.loops.map(loop => [loop.below, toLoopPart(loop, pool)])),
  )
  return lines.flatMap(line => {
    // Apply the remarks in order. A remark can only replace the original line if no earlier remark has
    // removed it.
    const texts = (byLine.get(line) ?? []).reduce(
      (before, { instead, below = [] }) => [
        ...before.flatMap(kept => (kept === line.text ? (instead ?? kept) : kept)),
        ...below,
      ],
      [line.text],
    )
    const parts = texts.map(text => ({ text: escapeBraces(text), origin: line }))
    return parts.concat(loops.get(line) ?? [])
  })
}

function toLoopPart({ text, model }: MemberLoop, { name }: Pool): TemplatePart {
  const key = /^(\d+|true|false|null|undefined|this|else|as)$/.test(name) ? `[${name}]` : name
  return { text: `{{#each pool.${key}.servers}}\n${text}\n{{/each}}`, origin: model }
}

/**
 * Escapes `{{`, so that Handlebars prints it literally. If a backslash comes before `{{`, an empty
 * Handlebars comment is put between them. Otherwise Handlebars would read that backslash as an escape.
 */
export function escapeBraces(text: string): string {
  return text.replaceAll(/(\\*)\{\{/g, (_, backslashes: string) =>
    backslashes === '' ? '\\{{' : `${backslashes}\\{{!}}\\{{`,
  )
}

/**
 * Returns a remark that adds `option idle-close-on-response` to an HTTP frontend, unless the option is
 * already set or disabled. The option keeps idle connections open during a reload, so that their
 * clients don't lose a request.
 */
function addIdleCloseOption(section: CfgSection): Remark[] {
  const { kind, head, lines } = section
  const option = ['option', 'idle-close-on-response'] as const
  const isSet = findSetting(section, ...option) ?? findSetting(section, 'no', ...option)
  if (!/^(frontend|listen)$/.test(kind) || !isHttp(section) || isSet) return []
  const advice = `The template adds "${option.join(' ')}", so that no requests are lost during a reload.`
  const below = [`${indentOf(lines[0])}${option.join(' ')} # added so that reloads lose no requests`]
  return [{ line: head, effect: 'none', advice, below }]
}

/**
 * Matches the summary alerts at the end of HAProxy's output, which only say that errors were reported
 * earlier.
 */
const SUMMARY = /^(?:Error\(s\) found|Fatal errors found|Failed to initialize server)/

/**
 * Converts the alerts in the output of `haproxy -c` to differences. HAProxy repeats the faulty line
 * below each alert, and that copy is omitted.
 * @param name the name by which `output` refers to the rendered file
 */
function parseHaproxyErrors(
  output: string,
  name: string,
  parts: readonly TemplatePart[],
  path: string,
): ImportDifference[] {
  const messages = [
    ...output.matchAll(/^\[(ALERT|WARNING)\][^:]*:(?: config :)?(?: parsing)? *(.*)$/gm),
  ]
  const messagesAtLevel = (wanted: string) =>
    messages.flatMap(([, level, text = '']) => (level === wanted && !SUMMARY.test(text) ? text : []))
  // Fall back to the warnings if there are no alerts, because HAProxy 3.2 only prints a warning when it
  // rejects a file that has a `program` section.
  const sentences =
    messagesAtLevel('ALERT').length > 0 ? messagesAtLevel('ALERT') : messagesAtLevel('WARNING')
  const place = new RegExp(`${name.replaceAll('.', '\\.')}:(\\d+)`, 'g')
  const originOf = (number: string | undefined) => parts[Number(number) - 1]?.origin
  return (sentences.length > 0 ? sentences : ['no reason was given']).map(sentence => {
    const line = originOf([...sentence.matchAll(place)][0]?.[1])
    const reason = sentence
      .replace(/^\[[^\]]+:\d+\] *:? */, '')
      .replaceAll(place, (_, number: string) => `${path}:${originOf(number)?.number}`)
      .replaceAll(/(?<=\bat line )\d+(?!\d| of file)/g, number => String(originOf(number)?.number))
    const advice = `HAProxy refuses this: ${line === undefined ? reason : withoutSecrets(reason, line)}`
    return {
      path,
      line: line?.number,
      text: line ? formatLineLabel(line) : '',
      advice,
      effect: 'refused',
    }
  })
}

/**
 * Hides possible secrets in HAProxy's error message, which quotes words from the line. Paths stay
 * visible, because a missing file is the usual error.
 */
function withoutSecrets(reason: string, line: CfgLine): string {
  const label = formatLineLabel(line)
  if (label !== '' && !mayHoldSecret(line)) return reason
  const secrets = line.words.filter(word => !label.split(' ').includes(word) && !word.startsWith('/'))
  return reason.replaceAll(/'([^']+)'/g, (quote, text: string) =>
    secrets.some(word => word.includes(text) || (word.length > 3 && text.includes(word)))
      ? "'…'"
      : quote,
  )
}
