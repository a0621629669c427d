/** The names of the indices in Elasticsearch, and the types of their fields. */

/**
 * The type of a field that is searched by its exact value. A value longer than `ignore_above` stays in
 * the record, but cannot be searched.
 */
const keyword = { type: 'keyword', ignore_above: 1_024 }
const long = { type: 'long' }
const fields = (properties: object) => ({ properties })

/** The index mapping. It covers every field that `toEcs` produces. */
const MAPPINGS = {
  dynamic: false,
  properties: {
    '@timestamp': { type: 'date' },
    message: { type: 'text', norms: false },
    host: fields({ name: keyword }),
    service: fields({ name: keyword, node: fields({ name: keyword }) }),
    log: fields({ offset: long, level: keyword }),
    event: fields({
      id: keyword,
      dataset: keyword,
      duration: long,
      action: keyword,
      sequence: long,
      original: { type: 'keyword', index: false, doc_values: false },
    }),
    client: fields({ ip: { type: 'ip', ignore_malformed: true } }),
    http: fields({
      request: fields({ id: keyword, method: keyword }),
      response: fields({ status_code: long }),
    }),
    url: fields({ domain: keyword, path: keyword }),
    muster: fields({
      pool: keyword,
      server: keyword,
      address: keyword,
      ending: keyword,
      lost_bytes: long,
    }),
  },
}

/**
 * Returns the name of the index for a line written at `atMs`. The name uses the line's own date in UTC,
 * so that a line that is sent twice goes to the same index, where its `_id` prevents a duplicate.
 * @param index the `index` setting, such as `muster-%Y.%m.%d`
 */
export function formatIndexName(index: string, atMs: number): string {
  const [year = '', month = '', day = ''] = new Date(atMs).toISOString().split(/[-T]/)
  return index.replaceAll('%Y', year).replaceAll('%m', month).replaceAll('%d', day)
}

/**
 * Returns the index template for the `index` setting. It has the lowest priority, so that any other
 * template takes precedence. In its pattern, `%Y` becomes `2*` rather than `*`, because a pattern like
 * `logs-*` would also match the indices of other programs.
 */
export function buildIndexTemplate(index: string) {
  const pattern = index.replaceAll('%Y', '2*').replaceAll(/%[md]/g, '*')
  return {
    name: index.replace(/[-_.]*%.*/, ''),
    body: { index_patterns: [pattern], priority: 0, template: { mappings: MAPPINGS } },
  }
}

/** Tells whether a template's pattern matches an index. `*` is the only special character. */
export function matchesIndex(pattern: string, index: string): boolean {
  const [first = '', ...parts] = pattern.split('*')
  const last = parts.pop()
  if (last === undefined) return pattern === index
  let end = index.startsWith(first) ? first.length : Infinity
  for (const part of parts)
    end = index.includes(part, end) ? index.indexOf(part, end) + part.length : Infinity
  return end + last.length <= index.length && index.endsWith(last)
}
