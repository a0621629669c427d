/** Handles keywords from old HAProxy versions that HAProxy 2.6 or a later version rejects. */
import { asComment, indentOf, type CfgLine, mayHoldSecret, type Remark } from './sections.ts'

/** The keywords that have a new spelling with the same meaning. */
const RENAMED: Readonly<Record<string, string>> = {
  contimeout: 'timeout connect',
  clitimeout: 'timeout client',
  srvtimeout: 'timeout server',
  'timeout contimeout': 'timeout connect',
  'timeout clitimeout': 'timeout client',
  'timeout srvtimeout': 'timeout server',
  redispatch: 'option redispatch',
  redisp: 'option redispatch',
  'option forceclose': 'option httpclose',
}

/** The keywords that no longer have any effect on requests. */
const NEEDLESS = ['nbproc 1', 'debug', 'tune.chksize', 'option http-use-htx', 'no option http-use-htx']

/**
 * Maps each removed keyword to the rule that the operator must write instead. An automatic conversion is
 * unsafe: HAProxy ran the old rules after all `http-request` rules, and matched them against whole
 * header lines. The key `reqdel` also covers the case-insensitive `reqidel`, and so on.
 */
const REPLACED: Readonly<Record<string, string>> = {
  reqadd: 'http-request add-header NAME VALUE',
  rspadd: 'http-response add-header NAME VALUE',
  reqdel: 'http-request del-header NAME',
  rspdel: 'http-response del-header NAME',
  reqrep:
    'http-request replace-path OLD NEW, or for a header: http-request replace-header NAME OLD NEW',
  rsprep: 'http-response replace-header NAME OLD NEW',
  reqdeny: 'http-request deny if CONDITION',
  rspdeny: 'http-response deny if CONDITION',
  reqallow: 'http-request allow if CONDITION',
  reqpass: 'a condition (if, unless) on the rules that follow',
  reqtarpit: 'http-request tarpit if CONDITION',
  reqsetbe: 'use_backend NAME if CONDITION',
  block: 'http-request deny if CONDITION',
  appsession: 'cookie NAME prefix, with a cookie VALUE on each server line',
  'monitor-net': 'http-request return status 200 if { src NETWORK }',
  'mode health': 'mode http, and http-request return status 200',
  'option http_proxy':
    'http-request set-dst url_ip, http-request set-dst-port url_port, and server any 0.0.0.0:0',
}

/** Returns a remark on how to replace the line if it uses obsolete syntax, and otherwise undefined. */
export function checkObsoleteKeyword(line: CfgLine): Remark | undefined {
  const { words, spans } = line
  const text = words.join(' ').replace(/^(req|rsp)i(?=[a-z]+ )/, '$1')
  const begins = (keyword: string) => `${text} `.startsWith(`${keyword} `)
  const [old, renamed] = Object.entries(RENAMED).find(([keyword]) => begins(keyword)) ?? []
  if (old !== undefined) {
    const instead = [indentOf(line) + [renamed, ...spans.slice(old.split(' ').length)].join(' ')]
    return { line, effect: 'none', advice: `The template uses the new spelling: ${renamed}`, instead }
  }
  const instead = asComment(line)
  if (NEEDLESS.some(begins))
    return { line, effect: 'none', advice: 'Left out: HAProxy no longer needs this.', instead }
  if (begins('nbproc') || begins('bind-process'))
    return { line, effect: 'behaviour', advice: ONE_PROCESS, instead }
  if (begins('option http-tunnel')) return { line, effect: 'behaviour', advice: NO_TUNNEL, instead }
  const [, form] = Object.entries(REPLACED).find(([keyword]) => begins(keyword)) ?? []
  if (form === undefined) return checkAddressInHeader(line)
  const advice = `HAProxy no longer supports this. Use instead: ${fillPlaceholders(form, line)}`
  return { line, effect: 'refused', advice, instead }
}

const ONE_PROCESS =
  'Left out: HAProxy now runs as one process with a thread per CPU, so limits such as maxconn apply once rather than per process. Raise them if needed.'
const NO_TUNNEL =
  'Left out: HAProxy now applies its rules to every request on a connection, not only to the first one.'

/**
 * Fills in the placeholders of a replacement rule from `REPLACED`, using the header and condition of
 * the old line. Keeps the placeholders if the line is too complex or may contain a secret.
 */
function fillPlaceholders(form: string, line: CfgLine): string {
  const [keyword = '', argument = '', ...condition] = line.words
  if (mayHoldSecret(line)) return form
  if (keyword === 'block') return ['http-request deny', ...line.spans.slice(1)].join(' ')
  const [, name, value = ''] = /^\^?([\w-]+):(?:\\? )*(.*)$/.exec(argument) ?? []
  const isAdded = keyword.endsWith('add') && /^[\w .=;,:/\\-]+$/.test(value)
  const isDeleted = keyword.endsWith('del') && /^(?:\.\*)?$/.test(value)
  if (name === undefined || !(isAdded || isDeleted)) return form
  return [
    form.replace('NAME', name).replace('VALUE', `"${value.replaceAll('\\ ', ' ')}"`),
    ...condition,
  ].join(' ')
}

/**
 * Returns a remark that moves an address from a section's header line to a `bind` line, or undefined if
 * the line has no such address. Until HAProxy 1.5, `listen web :80` implied a `bind` line.
 */
function checkAddressInHeader(line: CfgLine): Remark | undefined {
  const [kind = '', name, address = '', ...rest] = line.spans
  if (!/^(?:listen|frontend)$/.test(kind) || !address.includes(':') || rest.length > 0) return undefined
  const advice =
    'The template moves the address to a bind line, because HAProxy no longer accepts it here.'
  return { line, effect: 'none', advice, instead: [`${kind} ${name}`, `    bind ${address}`] }
}
