/** Follows redirects within a site, as a browser does. This file does no I/O itself. */

export interface ResponseHead {
  readonly status: number
  /** The response headers, keyed by lowercase name. */
  readonly headers: Record<string, unknown> & {
    location?: string | undefined
    'set-cookie'?: string[] | undefined
  }
}

/**
 * The status "Loop Detected" (RFC 5842), which stands in for the error page that a browser shows after
 * too many redirects.
 */
export const LOOP_STATUS = 508
/** The same limit as in the Fetch standard. */
const REDIRECTS_MAX = 20
const COOKIES_MAX = 50
const REDIRECT_STATUSES = [301, 302, 303, 307, 308]

/**
 * Requests `first` and follows its redirects. Cookies are sent back, because many sites redirect once
 * to set a cookie.
 * @param send Requests a URL. `cookie` is the value of the `Cookie` header, or empty if there is none.
 * @param shouldFollow Returns true if a URL belongs to the site, so that a redirect to it should be
 *   followed.
 * @returns The last response and its URL. After too many redirects, the status is `LOOP_STATUS`.
 */
export async function followRedirects(
  first: URL,
  send: (url: URL, cookie: string) => Promise<ResponseHead>,
  shouldFollow: (url: URL) => boolean,
): Promise<ResponseHead & { readonly url: URL; readonly isLoop?: true }> {
  const cookies = new Map<string, string>()
  for (let url = first, count = 0; ; count++) {
    const response = await send(url, [...cookies.values()].join('; '))
    const { location, 'set-cookie': setCookieLines = [] } = response.headers
    const isRedirect = REDIRECT_STATUSES.includes(response.status) && location !== undefined
    const next = isRedirect && URL.canParse(location, url.href) ? new URL(location, url) : undefined
    if (next === undefined || !/^https?:$/.test(next.protocol) || !shouldFollow(next))
      return { ...response, url }
    if (count === REDIRECTS_MAX) return { ...response, url, status: LOOP_STATUS, isLoop: true }
    for (const [pair = ''] of setCookieLines.map(line => line.split(';')))
      if (cookies.size < COOKIES_MAX) cookies.set(pair.split('=')[0] ?? '', pair)
    url = next
  }
}
