// node scripts/audit.mjs        (npm run audit)
//
// Fails if a package that is bundled in dist/ has a known vulnerability. `npm audit --omit=dev` would
// find nothing, because all bundled packages are devDependencies. Vulnerabilities in tools that aren't
// shipped are only counted. `npm test` doesn't run this script, because it needs access to the npm
// registry.
// Exits with status 1 if it finds a vulnerability, and with status 2 if the audit couldn't be run.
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

// Skip the strings in `via`. They only name a vulnerable dependency, which has a separate entry.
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
