/** Checks that untrusted text can't get unquoted into the commands that users copy into a shell. */
import { readdirSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { parseSync, Visitor } from 'rolldown/utils'
import { expect, test } from 'vitest'

const SOURCE = join(import.meta.dirname, '../../src')
/**
 * Patterns for the start of a command. Some lack the word `muster`, because the history shows Muster's
 * own commands without it.
 */
const BEGINNINGS = [
  'muster [a-z-]+|serf [a-z-]+|haproxy -\\w+|ip (addr|link|route)|^(restart|drain(?! undone)|scale|release)',
  'ssh|docker|podman|systemctl|journalctl|supervisorctl|kubectl|nomad|consul|curl|sudo|apt|npm|openssl',
  'kill|rm|mv|cp|cd|ls|cat|tail|mkdir|chown|chmod|useradd|usermod|ss|nft|ufw|arping|ndisc6|dig|sysctl',
].join('|')
/**
 * Matches a string that ends in the middle of a command, or right after an option. A punctuation mark
 * ends a command.
 */
const OPEN_COMMAND = new RegExp(
  `(?<![\\w./-])((${BEGINNINGS}) ((?![.,;:)](\\s|\\0))[^\\n\`])*|--[a-z-]+ )$`,
)
/**
 * These files use `shellQuote` instead, because they quote text from the operator that must stay
 * unchanged.
 */
const EXCEPTIONS = [
  'operator/dashboard/views/action.tsx',
  'replicas/autoscaler/orchestrators/command.ts',
]
/** The placeholder for an interpolated value in the text of a template literal. */
const VALUE = '\0'

/**
 * Lists the places, as `file:line`, where a value is inserted into a command without the `shell`
 * template tag.
 */
function unquotedValues(file: string, code: string): string[] {
  const found: string[] = []
  const safe = new Set<unknown>()
  const check = (textBefore: string, { start }: { start: number }) => {
    if (OPEN_COMMAND.test(textBefore)) found.push(`${file}:${code.slice(0, start).split('\n').length}`)
  }
  new Visitor({
    TaggedTemplateExpression({ tag, quasi }) {
      if (tag.type === 'Identifier' && tag.name === 'shell') safe.add(quasi)
    },
    TemplateLiteral(template) {
      if (safe.has(template)) return
      const texts = template.quasis.map(({ value }) => value.cooked)
      template.expressions.forEach((value, at) => check(texts.slice(0, at + 1).join(VALUE), value))
    },
    BinaryExpression({ operator, left, right }) {
      if (operator === '+' && left.type === 'Literal') check(String(left.value), right)
    },
    JSXElement({ children }) {
      children.forEach((child, at) => {
        const before = children[at - 1]
        if (child.type === 'JSXExpressionContainer' && before?.type === 'JSXText')
          check(before.value, child)
      })
    },
  }).visit(parseSync(file, code).program)
  return found
}

test.each([
  'say`To undo: muster drain --undo ${name}`',
  '`ssh root@${host}`',
  '`${command} --pool ${pool}`',
  "'docker logs ' + name",
  '<code>muster why {name}</code>',
])('the check finds the unquoted value in %s', code => {
  expect(unquotedValues('a.tsx', code)).toEqual(['a.tsx:1'])
})

test('values are inserted into commands only with the shell template tag', () => {
  const files = readdirSync(SOURCE, { recursive: true, encoding: 'utf8' })
  const found = files
    .filter(file => /(?<!\.test)\.tsx?$/.test(file) && !EXCEPTIONS.includes(file))
    .flatMap(file => unquotedValues(file, readFileSync(join(SOURCE, file), 'utf8')))
  expect(found).toEqual([])
})
