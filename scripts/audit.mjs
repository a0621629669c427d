// node scripts/audit.mjs        (npm run audit)
//
// Fails if a package in dist/ has a known hole. `npm audit --omit=dev` would see nothing: the build bundles the packages,
// so all are devDependencies. Holes in tools that are not shipped are only counted. Needs the registry, so `npm test`
// does not run it. Exit status 1: a hole. 2: the audit did not work.
import { spawnSync } from 'node:child_process'
import { readFileSync } from 'node:fs'

const { components } = JSON.parse(readFileSync('dist/sbom.cdx.json', 'utf8'))
const bundled = new Set(components.map(({ name }) => name))
const { stdout, stderr } = spawnSync('npm', ['audit', '--json', '--include=dev'], { encoding: 'utf8' })
const { vulnerabilities, message = stderr } = JSON.parse(stdout || '{}')
if (vulnerabilities === undefined || bundled.size === 0) {
  console.error(
    `muster: nothing was checked: ${bundled.size === 0 ? 'dist/sbom.cdx.json lists no package' : message}`,
  )
  process.exit(2)
}

// A name in `via` only says that a dependency has a hole. That one has an entry of its own.
const holes = Object.values(vulnerabilities).flatMap(({ via }) =>
  via.filter(cause => typeof cause === 'object'),
)
const shipped = holes.filter(({ name }) => bundled.has(name))
for (const { name, severity, title, url } of shipped)
  console.log(`${name} (${severity}): ${title} ${url}`)
console.log(
  `known holes: ${shipped.length} in ${bundled.size} bundled packages, ${holes.length - shipped.length} in other tools`,
)
process.exitCode = shipped.length === 0 ? 0 : 1
