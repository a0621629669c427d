/**
 * Prepares the input for `docker compose config`. The keys `include`, `extends.file` and `label_file`
 * are rejected, because they could make Compose read any file on the user's machine or contact remote
 * servers.
 *
 * Compose gets a copy that is generated from the parsed file instead of the original. Otherwise, its
 * parser could find a key where ours sees none, for example in a comment that contains U+2028.
 */
import { type Document, isAlias, isMap, isScalar, isSeq, type Pair, parseAllDocuments } from 'yaml'
import { UsageError } from '../../base/tools/index.ts'
import { findNestingProblem } from '../../config/index.ts'
import type { ComposeFile } from './draft.ts'
import type { Project } from './project.ts'

const COMPOSE_TAGS = ['!reset', '!override']
/**
 * Matches unquoted scalars that YAML may read as something other than a string: numbers, booleans, null
 * and the merge key.
 */
const TYPED_SCALAR = /^([\w.+~-]*\w|~|<<)$/

interface Source {
  readonly name: string
  readonly document: Document
  readonly omittedKey: string | undefined
}

/**
 * Returns a normalized copy of a Compose file, in which each YAML document is a single line of ASCII
 * without aliases or comments.
 * @param omittedKey A key to leave out wherever it occurs.
 * @throws UsageError if the file is invalid, or would make Compose read another file.
 */
export function copyComposeFile(project: Project, name: string, omittedKey?: string): ComposeFile {
  const text = project.readExactly(name)
  const tooDeep = findNestingProblem(text)
  if (tooDeep !== undefined) throw new UsageError(`${name} ${tooDeep}`)
  const documents = parseAllDocuments(text, { schema: 'failsafe', uniqueKeys: false }) // Compose checks that
  const lines = documents.map(document => {
    const [error] = document.errors
    if (error) throw new UsageError(`${name} is not valid YAML: ${error.message.split(':\n')[0]}`)
    document.toJS() // throws if aliases would make the copy grow exponentially
    return serializeNode(document.contents, { name, document, omittedKey })
  })
  return { name, text: lines.join('\n---\n') }
}

function serializeNode(written: unknown, source: Source): string {
  const node = resolveAlias(written, source)
  if (!isMap(node) && !isSeq(node) && !isScalar(node)) return 'null'
  if (node.tag !== undefined && !COMPOSE_TAGS.includes(node.tag))
    throw new UsageError(`${source.name} uses the YAML tag ${node.tag}, which Muster doesn't read`)
  const tag = node.tag === undefined ? '' : `${node.tag} `
  if (isMap(node))
    return `${tag}{${node.items.flatMap(pair => serializePair(pair, source)).join(', ')}}`
  if (isSeq(node)) return `${tag}[${node.items.map(item => serializeNode(item, source)).join(', ')}]`
  const text = node.source ?? ''
  const keepsType = node.type === 'PLAIN' && (text === '' || TYPED_SCALAR.test(text))
  return tag + (keepsType ? text || 'null' : quote(text))
}

/**
 * Serializes one key and its value. Forbidden keys are rejected at any depth, because a YAML merge key
 * could move them to a place where they take effect.
 */
function serializePair({ key, value }: Pair, source: Source): string[] {
  const keyText = getScalarText(key, source)
  if (keyText === undefined) throw new UsageError(`${source.name} has a key that is not a string`)
  if (keyText === 'include' || keyText === 'label_file') refuseUnsafeKey(keyText, source)
  if (keyText === 'extends' && !extendsOnlyLocalService(value, source))
    refuseUnsafeKey('extends.file', source)
  return keyText === source.omittedKey
    ? []
    : [`${serializeNode(key, source)}: ${serializeNode(value, source)}`]
}

function extendsOnlyLocalService(written: unknown, source: Source): boolean {
  const node = resolveAlias(written, source)
  return isMap(node)
    ? node.items.every(({ key }) => getScalarText(key, source) === 'service')
    : isScalar(node)
}

function refuseUnsafeKey(key: string, { name }: Source): never {
  throw new UsageError(
    `${name} uses ${key}, which could make Compose read any file on your machine. Copy the settings that it refers to into ${name}`,
  )
}

function getScalarText(written: unknown, source: Source): string | undefined {
  const node = resolveAlias(written, source)
  return isScalar(node) ? node.source : undefined
}

function resolveAlias(node: unknown, { document }: Source): unknown {
  return isAlias(node) ? node.resolve(document) : node
}

function quote(text: string): string {
  const escape = (character: string) => `\\U${character.codePointAt(0)?.toString(16).padStart(8, '0')}`
  return JSON.stringify(text).replace(/[^ -~]/gu, escape)
}
