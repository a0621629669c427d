// node scripts/package.mjs [DIRECTORY [ARCH…]]        (npm run package)
//
// Creates these files in DIRECTORY (default: dist-packages), for each ARCH (default: amd64 and arm64):
//   muster-VERSION.tgz             needs Node 26 or newer: npm install -g FILE, or unpack it
//   muster_VERSION_ARCH.deb        includes Node, for Debian 12 and newer: apt install ./FILE
//   muster_VERSION_ARCH.cdx.json   lists the third-party software in the Debian package (a CycloneDX SBOM)
// The Debian package installs the tarball's files in /usr/lib/muster. Its other files come from
// packaging/.
import { execFileSync } from 'node:child_process'
import { hash } from 'node:crypto'
import {
  chmodSync,
  cpSync,
  mkdirSync,
  mkdtempSync,
  readFileSync,
  renameSync,
  rmSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs'
import { tmpdir } from 'node:os'
import { dirname, join } from 'node:path'
import { gzipSync } from 'node:zlib'

/** The names that Node and the GNU toolchain use for each Debian architecture. */
const ARCHITECTURES = {
  amd64: { node: 'x64', gnu: 'x86_64-linux-gnu' },
  arm64: { node: 'arm64', gnu: 'aarch64-linux-gnu' },
}
/** The libraries inside Node that have security advisories of their own, as `process.versions` names them. */
const INSIDE_NODE = [
  'ada',
  'ares',
  'brotli',
  'icu',
  'llhttp',
  'nghttp2',
  'openssl',
  'sqlite',
  'undici',
  'uv',
  'v8',
  'zlib',
  'zstd',
]

const [OUT = 'dist-packages', ...given] = process.argv.slice(2)
const architectures = given.length > 0 ? given : Object.keys(ARCHITECTURES)
const unknown = architectures.find(name => !Object.hasOwn(ARCHITECTURES, name))
if (unknown !== undefined) {
  console.error(`muster: no package was made: "${unknown}" is not amd64 or arm64`)
  process.exit(2)
}
const { version } = JSON.parse(readFileSync('package.json', 'utf8'))

process.umask(0o022)
const root = mkdtempSync(join(tmpdir(), 'muster-package-'))
process.on('exit', () => rmSync(root, { recursive: true, force: true }))
for (const signal of ['SIGINT', 'SIGTERM', 'SIGHUP']) process.on(signal, () => process.exit(1))

chmodSync(root, 0o755)
const lib = join(root, 'usr/lib/muster')
const doc = join(root, 'usr/share/doc/muster')

const run = (command, ...args) =>
  execFileSync(command, args, { encoding: 'utf8', stdio: ['ignore', 'pipe', 'inherit'] })
const muster = (...args) => run(process.execPath, 'bin/muster', ...args)

function write(path, content, mode = 0o644) {
  mkdirSync(dirname(path), { recursive: true })
  writeFileSync(path, content)
  chmodSync(path, mode)
}

/**
 * Returns the man page, which is generated from the output of `muster help` and each command's
 * `--help`.
 */
function manual() {
  const asIs = text => {
    const escaped = text.trimEnd().replaceAll('\\', '\\e').replaceAll('-', '\\-')
    return `.EX\n${escaped.replace(/^(?=[.'])/gm, '\\&')}\n.EE\n`
  }
  const overview = muster('help', '--all')
  const commands = overview.matchAll(/^ {2}([a-z][\w-]*)/gm) // options start with a dash
  const names = [...commands].map(([, name]) => name).filter(name => name !== 'help')
  const sections = names.map(
    name => `.SH MUSTER ${name.toUpperCase()}\n${asIs(muster(name, '--help'))}`,
  )
  return `.TH MUSTER 8
.SH NAME
muster \\- run services on many hosts, and balance their load
.SH SYNOPSIS
${asIs(overview)}${sections.join('')}.SH FILES
/etc/muster/muster.yaml configures this host. /usr/share/doc/muster has an example and all settings.
`
}

run(process.execPath, 'scripts/build.mjs', '--types')
mkdirSync(OUT, { recursive: true })
const tarball = join(OUT, run('npm', 'pack', '--silent', '--pack-destination', OUT).trim())
mkdirSync(lib, { recursive: true })
run('tar', '-xzf', tarball, '-C', lib, '--strip-components=1')

const program = readFileSync(join(lib, 'bin/muster'), 'utf8')
write(join(lib, 'bin/muster'), program.replace(/^#!.*/, '#!/usr/lib/muster/node --'), 0o755)
mkdirSync(join(root, 'usr/bin'))
symlinkSync('../lib/muster/bin/muster', join(root, 'usr/bin/muster'))

mkdirSync(doc, { recursive: true })
for (const name of ['README.md', 'SECURITY.md', 'CHANGELOG.md', 'docs'])
  renameSync(join(lib, name), join(doc, name))
write(join(doc, 'examples/muster.yaml'), readFileSync('packaging/muster.yaml'))

const share = join(root, 'usr/share')
write(join(share, 'man/man8/muster.8.gz'), gzipSync(manual(), { level: 9 }))
write(join(share, 'bash-completion/completions/muster'), muster('completion', 'bash'))
write(join(share, 'zsh/vendor-completions/_muster'), muster('completion', 'zsh'))
write(join(share, 'fish/vendor_completions.d/muster.fish'), muster('completion', 'fish'))
write(
  join(root, 'usr/lib/systemd/system/muster.service'),
  readFileSync('examples/service-managers/muster.service'),
)
cpSync('packaging/systemd', join(root, 'usr/lib/systemd/system'), { recursive: true })
write(
  join(root, 'etc/needrestart/restart.d/muster.service'),
  readFileSync('packaging/needrestart.sh'),
  0o755,
)

for (const name of ['preinst', 'postinst', 'prerm', 'postrm'])
  write(join(root, 'DEBIAN', name), readFileSync(join('packaging', name)), 0o755)

console.log(tarball)
for (const architecture of architectures) makeDebianPackage(architecture)

/**
 * Adds Node, which is the only part that differs between architectures, and builds the Debian package.
 */
function makeDebianPackage(architecture) {
  const names = ARCHITECTURES[architecture]
  const node = packagedNode(names.node)
  // Strip the debug symbols, which make up 33 MB of Node's 154 MB.
  run(`${names.gnu}-strip`, join(node, 'bin/node'), '-o', join(lib, 'node'))
  const licenses = ['packaging/copyright', join(lib, 'dist/licenses.txt'), join(node, 'LICENSE')]
  write(join(doc, 'copyright'), licenses.map(path => readFileSync(path, 'utf8')).join('\n'))
  const base = join(OUT, `muster_${version}_${architecture}`)
  const sbom = sbomOf(architecture)
  for (const path of [join(doc, 'sbom.cdx.json'), `${base}.cdx.json`]) write(path, sbom)
  const [size] = run('du', '-sk', join(root, 'usr')).split('\t')
  const control = readFileSync('packaging/control', 'utf8')
    .replace('VERSION', version)
    .replace('ARCHITECTURE', architecture)
    .replace('SIZE', size)
  write(join(root, 'DEBIAN/control'), control)
  run('dpkg-deb', '--root-owner-group', '--build', root, `${base}.deb`)
  console.log(`${base}.deb\n${base}.cdx.json`)
}

function packagedNode(arch) {
  return run(process.execPath, 'scripts/packaged-node.mjs', arch).trim()
}

/**
 * Returns the Debian package's SBOM, which is the build's SBOM plus the Node binary that is currently
 * in the package.
 */
function sbomOf(architecture) {
  const sbom = JSON.parse(readFileSync(join(lib, 'dist/sbom.cdx.json'), 'utf8'))
  sbom.metadata.component.purl = `pkg:generic/muster@${version}?arch=${architecture}`
  // Get the library versions from the Node for this machine's architecture, because the other binary
  // can't run here. Both are built from the same source.
  const versions = JSON.parse(
    run(join(packagedNode(process.arch), 'bin/node'), '-p', 'JSON.stringify(process.versions)'),
  )
  const purl = `pkg:generic/node@${versions.node}?arch=${architecture}`
  sbom.components.push({
    type: 'application',
    'bom-ref': purl,
    name: 'node',
    version: versions.node,
    purl,
    cpe: `cpe:2.3:a:nodejs:node.js:${versions.node}:*:*:*:*:*:*:*`,
    licenses: [{ expression: 'MIT' }],
    hashes: [{ alg: 'SHA-256', content: hash('sha256', readFileSync(join(lib, 'node'))) }],
    components: INSIDE_NODE.filter(name => versions[name]).map(name => ({
      type: 'library',
      name,
      version: versions[name],
    })),
  })
  return `${JSON.stringify(sbom, undefined, 2)}\n`
}
