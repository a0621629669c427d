/** Parses and validates the entries of the `domains` setting. */
import { domainToASCII } from 'node:url'

/** A domain with this prefix is served over plain HTTP and gets no certificate, as in a Caddyfile. */
export const PLAIN_HTTP_PREFIX = 'http://'

/** Matches a public DNS name. The last label must begin with a letter, which rules out IP addresses. */
export const PUBLIC_HOST =
  /^(?=.{1,220}$)(?:\*\.)?(?:[a-z0-9](?:[a-z0-9-]{0,61}[a-z0-9])?\.)+[a-z][a-z0-9-]{0,62}$/i
export const HOST = /^(?:\*\.)?[A-Za-z0-9_-]{1,63}(?:\.[A-Za-z0-9_-]{1,63}){0,20}$/

const PATH = /^(?=.{0,250}$)(\/(?!\.\.?(\/|$))[\w.~-]+)*$/

/** Returns true if `name` is a valid host name without a path. It may have the prefix `http://`. */
export function isDomain(name: string): boolean {
  return name.startsWith(PLAIN_HTTP_PREFIX)
    ? HOST.test(name.slice(PLAIN_HTTP_PREFIX.length))
    : PUBLIC_HOST.test(name)
}

/**
 * Returns true if `domain` is a valid entry of `domains`: a host name or `*`, optionally followed by a
 * path.
 */
export function isDomainWithPath(domain: string): boolean {
  const { host, path } = splitDomain(domain)
  return (
    PATH.test(path) &&
    (/^\*(\/|$)/.test(domain) ||
      isDomain(domain.startsWith(PLAIN_HTTP_PREFIX) ? PLAIN_HTTP_PREFIX + host : host))
  )
}

/**
 * Splits an entry of `domains`, such as `http://shop.example.org/api`. The path is empty, or begins
 * with a slash.
 */
export function splitDomain(domain: string): { host: string; path: string; isHttps: boolean } {
  const [, scheme, host = '', path = ''] = /^(http:\/\/)?([^/]*)([^]*)$/i.exec(domain) ?? []
  return {
    host: host.toLowerCase(),
    path: path.replace(/\/$/, ''),
    isHttps: scheme === undefined && host !== '*',
  }
}

/**
 * Returns the canonical form of a domain, with a lowercase host name and no trailing slash. The path
 * keeps its case, because paths are case-sensitive.
 */
export function normalizeDomain(domain: string): string {
  const { host, path } = splitDomain(domain)
  return (domain.toLowerCase().startsWith(PLAIN_HTTP_PREFIX) ? PLAIN_HTTP_PREFIX : '') + host + path
}

/**
 * Converts a domain as a browser shows it, such as `https://bücher.example./`, to the spelling that DNS
 * and certificates use. A domain that already has that spelling is returned unchanged.
 */
export function respellDomain(domain: string): string {
  const [, scheme = '', host = '', path = ''] = /^(https?:\/\/)?([^/]*)([^]*)$/i.exec(domain) ?? []
  // `domainToASCII` also ends a name at a character such as `#`, which would change its meaning.
  const isInternational = /[^ -~]/.test(host) && !/[#?\\%]/.test(host)
  const ascii = (isInternational && domainToASCII(host)) || host
  return (/^https/i.test(scheme) ? '' : scheme) + ascii.replace(/(?<=\w)\.$/, '') + path
}

export function hostOf(domain: string): string {
  return splitDomain(domain).host
}
