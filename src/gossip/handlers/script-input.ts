import type { HandledEvent, SerfMember } from '../serf/index.ts'

type Tags = Readonly<Record<string, string>>

/**
 * Returns the environment variables that Serf sets for a handler.
 * @param self the node that runs the script
 */
export function scriptEnvironment(
  event: HandledEvent,
  self: { readonly name: string; readonly tags: Tags },
): Record<string, string> {
  const environment: Record<string, string> = {}
  for (const [key, value] of Object.entries(self.tags))
    environment[`SERF_TAG_${toEnvVariableName(key)}`] = value
  environment['SERF_EVENT'] = event.kind
  environment['SERF_SELF_NAME'] = self.name
  environment['SERF_SELF_ROLE'] = self.tags['role'] ?? ''
  if (event.kind === 'user') {
    environment['SERF_USER_EVENT'] = event.name
    environment['SERF_USER_LTIME'] = String(event.ltime)
  }
  if (event.kind === 'query') {
    environment['SERF_QUERY_NAME'] = event.name
    environment['SERF_QUERY_LTIME'] = String(event.ltime)
  }
  return environment
}

/**
 * Returns the standard input for a handler script, as in Serf: one line per member for a member event,
 * or the payload of a user event or query.
 */
export function scriptInput(event: HandledEvent): Uint8Array {
  if (event.kind === 'user' || event.kind === 'query') return withTrailingNewline(event.payload)
  return Buffer.from(event.members.map(memberLine).join(''))
}

function memberLine(member: SerfMember): string {
  const tagList = Object.entries(member.tags).map(([key, value]) => `${key}=${value}`)
  const [name, role, tags] = [member.name, member.tags['role'] ?? '', tagList.join(',')].map(escapeText)
  return `${name}\t${member.ip}\t${role}\t${tags}\n`
}

/** Escapes only tabs and newlines, as Serf does. */
function escapeText(text: string): string {
  return text.replaceAll('\t', '\\t').replaceAll('\n', '\\n')
}

/** Adds a newline to a payload that does not end with one, as Serf does. */
function withTrailingNewline(payload: Uint8Array): Uint8Array {
  if (payload.length === 0 || payload.at(-1) === 0x0a) return payload
  return Buffer.concat([payload, Buffer.from('\n')])
}

/**
 * Converts a tag's name for use in an environment variable's name. Letters become upper case, and every
 * character other than A to Z, 0 to 9 and `_` becomes `_`.
 */
function toEnvVariableName(key: string): string {
  // Convert each character separately, so that `ß` becomes a single `_`, as in HashiCorp's Serf.
  // Converting the whole string at once would turn `ß` into `SS`.
  const characters = Array.from(key, character => character.toUpperCase())
  return characters.map(upper => (/^[A-Z0-9_]$/.test(upper) ? upper : '_')).join('')
}
