/**
 * node --import tsx test/harness/mise-stand-in.ts SOCKET ADDRESS
 *
 * Stands in for the servers that mise downloads from. It listens on SOCKET, and prints the environment
 * variables for hosts that reach SOCKET at ADDRESS.
 *
 * Each archive is built when it is first requested. Python, Ruby and Java come from conda-forge, and Go
 * comes from the Go module proxy. Requires micromamba and go, on amd64.
 */
import { createHash } from 'node:crypto'
import { readFileSync } from 'node:fs'
import { createServer, type Server } from 'node:http'
import { gzipSync } from 'node:zlib'
import { run } from '../../src/base/tools/index.ts'

const ARCHIVES = `${import.meta.dirname}/../../node_modules/.cache/mise-stand-in`
const DATE = '2025-01-01T00:00:00Z'

/**
 * Returns the environment variables that point mise at the stand-in. They turn off attestation checks,
 * because the stand-in's archives aren't signed.
 */
export function standInVariables(address: string): Record<string, string> {
  return {
    MISE_URL_REPLACEMENTS: JSON.stringify({ 'https://': `http://${address}/` }),
    MISE_GITHUB_ATTESTATIONS: 'false',
    MISE_HTTP_TIMEOUT: '10m',
    MISE_FETCH_REMOTE_VERSIONS_TIMEOUT: '10m',
  }
}

export function miseStandIn(): Server {
  return createServer(
    ({ url = '' }, response) =>
      void bodyFor(decodeURIComponent(url)).then(
        body => response.writeHead(body === undefined ? 404 : 200).end(body),
        failure => {
          process.stderr.write(`${url}: ${failure}\n`)
          response.writeHead(404).end()
        },
      ),
  )
}

async function bodyFor(url: string): Promise<string | Buffer | undefined> {
  const [, language, version = '', isHash] =
    /\/c?(python|go|ruby|java)-?(\d+(?:\.\d+)*)[^/]*\.tar\.gz(\.sha256)?$/.exec(url) ?? []
  if (language !== undefined) {
    await run(['sh', `${import.meta.dirname}/mise-archive.sh`, ARCHIVES, language, version])
    const archive = readFileSync(`${ARCHIVES}/${language}-${version}.tar.gz`)
    return isHash ? createHash('sha256').update(archive).digest('hex') : archive
  }
  const [, platform] = /python-precompiled-(.*)\.gz$/.exec(url) ?? []
  if (platform !== undefined) {
    const nameOf = (each: string) => `cpython-${each}+20250101-${platform}-install_only.tar.gz`
    return gzipSync((await versionsOf('python')).map(nameOf).join('\n'))
  }
  const [, listed] = /\/(go|ruby)\.toml$/.exec(url) ?? []
  if (listed !== undefined)
    return (await versionsOf(listed)).map(each => `versions."${each}".created_at = ${DATE}\n`).join('')
  if (url.includes('/jvm/')) return JSON.stringify((await versionsOf('openjdk')).map(javaRelease))
  if (url.includes('/ruby/releases?'))
    return JSON.stringify((await versionsOf('ruby')).map(rubyRelease))
  return url.includes('pypy') ? '[]' : undefined
}

async function versionsOf(name: string): Promise<string[]> {
  const found =
    name === 'go'
      ? (await run(['go', 'list', '-m', '-versions', 'golang.org/toolchain'])).match(
          /(?<=-go)1\.\d+\.\d+(?=\.linux-amd64)/g,
        )
      : (await run(['micromamba', 'search', '--json', '--channel', 'conda-forge', name])).match(
          /(?<="version": ")\d+\.\d+\.\d+(?=")/g,
        )
  const patchesOf = (version: string) =>
    [...Array(16).keys()].map(patch => version.replace(/\d+$/, `${patch}`))
  const all = name === 'ruby' ? found?.flatMap(patchesOf) : found
  return [...new Set(all)].sort((a, b) => a.localeCompare(b, 'en', { numeric: true }))
}

function javaRelease(version: string) {
  const url = `https://example.org/java-${version}.tar.gz`
  const kind = { vendor: 'temurin', image_type: 'jdk', jvm_impl: 'hotspot', file_type: 'tar.gz' }
  return { ...kind, version, java_version: version, url }
}

function rubyRelease(version: string) {
  const name = `ruby-${version}.x86_64_linux.tar.gz`
  const url = `https://example.org/${name}`
  const assets = [{ name, url, browser_download_url: url }]
  return { tag_name: `${version}-1`, draft: false, prerelease: false, created_at: DATE, assets }
}

if (process.argv[1] === import.meta.filename) {
  const [socket, address = ''] = process.argv.slice(2)
  for (const variable of Object.entries(standInVariables(address)))
    process.stdout.write(`${variable.join('=')}\n`)
  miseStandIn().listen(socket)
}
