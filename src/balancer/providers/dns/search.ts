/**
 * Expands a name with the search domains, and returns the candidates in the order of resolv.conf(5).
 * Node's resolver ignores `search` and `ndots`, so this function applies them.
 */
export function expandSearchDomains(name: string, resolvConf: string): string[] {
  if (name.endsWith('.')) return [name.slice(0, -1)]
  const lines = resolvConf.split('\n').map(line =>
    line
      .replace(/[#;].*/, '')
      .trim()
      .split(/\s+/),
  )
  const [, ...domains] = lines.findLast(([key]) => key === 'search' || key === 'domain') ?? []
  const options = lines.filter(([key]) => key === 'options').flat()
  const ndots = Number(options.findLast(option => /^ndots:\d+$/.test(option))?.slice(6) ?? 1)
  const longer = domains
    .filter(domain => domain !== '.')
    .map(domain => `${name}.${domain.replace(/\.$/, '')}`)
  return name.split('.').length > ndots ? [name, ...longer] : [...longer, name]
}
