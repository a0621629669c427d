/** Follows redirects within a site, as a browser does. Pure. */

export interface ResponseHead {
  readonly status: number
  /** By their names in lower case. */
  readonly headers: Record<string, unknown> & {
    location?: string | undefined
    'set-cookie'?: string[] | undefined
  }
}

/** "Loop Detected" (RFC 5842). It stands for the error page that a browser shows after too many redirects. */
export const LOOP_STATUS = 508
/** The limit of the Fetch standard. */
const REDIRECTS_MAX = 20
const COOKIES_MAX = 50
const REDIRECTS = [301, 302, 303, 307, 308]

/**
 * @param send requests a URL, with the `Cookie` header if that isn't empty. Many sites redirect once to set a cookie
 * @param follows tells whether a URL belongs to the site
 * @returns the last response and its URL. After too many redirects, its status is `LOOP_STATUS`
 */
export async function followRedirects(
  first: URL,
  send: (url: URL, cookie: string) => Promise<ResponseHead>,
  follows: (url: URL) => boolean,
): Promise<ResponseHead & { readonly url: URL; readonly isLoop?: true }> {
  const cookies = new Map<string, string>()
  for (let url = first, count = 0; ; count++) {
    const response = await send(url, [...cookies.values()].join('; '))
    const { location, 'set-cookie': given = [] } = response.headers
    const isRedirect = REDIRECTS.includes(response.status) && location !== undefined
    const next = isRedirect && URL.canParse(location, url.href) ? new URL(location, url) : undefined
    if (next === undefined || !/^https?:$/.test(next.protocol) || !follows(next))
      return { ...response, url }
    if (count === REDIRECTS_MAX) return { ...response, url, status: LOOP_STATUS, isLoop: true }
    for (const [pair = ''] of given.map(line => line.split(';')))
      if (cookies.size < COOKIES_MAX) cookies.set(pair.split('=')[0] ?? '', pair)
    url = next
  }
}
