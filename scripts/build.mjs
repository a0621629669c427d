// Bundles the command line, `muster/ledger` and the sample application into dist/, so that the
// published package has no dependencies. With --types, it also writes the type declarations of
// `muster/ledger`. The dashboard becomes one compressed file, dist/page.html.br.
//
// Code that is loaded with `import()` goes into separate files, so that an agent that only runs
// services loads neither the template engine nor the demo. The finished build is renamed to dist/, so
// that no process starts from a partial build.
import { execFileSync } from 'node:child_process'
import { existsSync, readdirSync, readFileSync, renameSync, rmSync, writeFileSync } from 'node:fs'
import { brotliCompressSync } from 'node:zlib'
import { rolldown } from 'rolldown'

const input = {
  main: 'src/cli/main.ts',
  ledger: 'src/operator/ledger/index.ts',
  webapp: 'src/sandbox/drivers/apps/webapp/main.ts',
  'delay-relay': 'src/sandbox/drivers/apps/delay-relay.ts',
  'workers-app': 'src/sandbox/drivers/apps/workers.ts',
}

const fresh = `dist-${process.pid}.tmp`
const old = `dist-old-${process.pid}.tmp`
process.on('exit', () => {
  for (const path of [fresh, old]) rmSync(path, { recursive: true, force: true })
})
for (const signal of ['SIGINT', 'SIGTERM', 'SIGHUP']) process.on(signal, () => process.exit(1))

/**
 * The built-in modules that are loaded with `getBuiltinModule` instead of `import`. An `import` reads
 * all of a module's properties, which makes Node load fetch, WebSocket and all CA certificates. That
 * cost each process 7 MiB and 0.1 s when it was measured on Node 24.
 */
const COSTLY = ['node:crypto', 'node:http', 'node:https', 'node:tls']
const withoutGetters = {
  name: 'without-getters',
  resolveId: (id, _importer, { kind }) =>
    kind === 'import-statement' && COSTLY.includes(id) ? `\0${id}` : undefined,
  load(path) {
    const id = path.slice(1)
    if (!COSTLY.includes(id)) return undefined
    const properties = Object.entries(Object.getOwnPropertyDescriptors(process.getBuiltinModule(id)))
    const names = properties.filter(([, { get }]) => get === undefined).map(([name]) => name)
    return `const all = process.getBuiltinModule('${id}')
      export default all
      export const { ${names.join(', ')} } = all`
  },
}

/**
 * Escapes non-ASCII characters, because a single `…` makes V8 use two bytes for every character of the
 * file.
 */
const inAscii = {
  name: 'in-ascii',
  generateBundle(_options, files) {
    for (const file of Object.values(files))
      if (file.type === 'chunk') file.code = file.code.replace(/[^\0-\x7f]/g, escaped)
  },
}
const escaped = unit => `\\u${unit.charCodeAt(0).toString(16).padStart(4, '0')}`

/** Returns the directories of the npm packages that contain the given modules. */
function packagesOf(modules) {
  const directories = modules.flatMap(
    path => /^.*\/node_modules\/(?:@[^/]+\/)?[^/]+(?=\/)/.exec(path) ?? [],
  )
  return [...new Set(directories)].sort()
}
const manifestIn = directory => JSON.parse(readFileSync(`${directory}/package.json`, 'utf8'))

/**
 * Returns the license texts of the bundled packages, whose licenses require the text to be included in
 * every copy.
 */
function licensesOf(packages) {
  const texts = packages.map(directory => {
    const file = readdirSync(directory).find(name => /^licen[cs]e/i.test(name))
    const { name, version, license } = manifestIn(directory)
    return `${name} ${version}: ${license}\n\n${file ? readFileSync(`${directory}/${file}`, 'utf8') : ''}`
  })
  return texts.join(`\n${'-'.repeat(80)}\n\n`)
}

/**
 * Returns a CycloneDX SBOM of the bundled packages. Vulnerability scanners couldn't find them
 * otherwise, because the bundle doesn't contain their package.json files.
 */
function sbomOf(packages) {
  const componentIn = directory => {
    const { name, version, license } = manifestIn(directory)
    const purl = `pkg:npm/${name.replace('@', '%40')}@${version}`
    const licenses = typeof license === 'string' ? [{ expression: license }] : undefined
    return { type: 'library', 'bom-ref': purl, name, version, purl, licenses }
  }
  const libraries = packages.map(componentIn)
  const components = [...new Map(libraries.map(library => [library.purl, library])).values()] // npm may install a package twice
  const { name, version } = manifestIn('.')
  const metadata = { component: { type: 'application', name, version } }
  return `${JSON.stringify({ bomFormat: 'CycloneDX', specVersion: '1.6', version: 1, metadata, components }, undefined, 2)}\n`
}

const PAGE_BYTES_MAX = 40_000

/**
 * Writes the dashboard as one compressed HTML file, with its script and styles inlined.
 * @returns the paths of the bundled modules
 */
async function buildPage(path) {
  const page = await rolldown({
    input: 'src/operator/dashboard/index.tsx',
    platform: 'browser',
    logLevel: 'warn',
  })
  const [{ code, moduleIds }] = (await page.generate({ format: 'esm', minify: true })).output
  await page.close()
  if (/<\/?script|<!--/i.test(code)) throw new Error('the script of the page would break its HTML')
  const style = readFileSync('src/operator/dashboard/page.css', 'utf8')
    .replace(/\/\*.*?\*\//gs, '')
    .replace(/\s+/g, ' ')
  const html = brotliCompressSync(`<!doctype html>
<html lang="en">
<meta charset="utf-8">
<meta name="viewport" content="width=device-width, initial-scale=1">
<title>Muster</title>
<link rel="icon" href="data:,">
<style>${style}</style>
<script type="module">${code}</script>
<body></body>
</html>
`)
  if (html.length > PAGE_BYTES_MAX)
    throw new Error(`the page has ${html.length} bytes, but may have only ${PAGE_BYTES_MAX}`)
  writeFileSync(path, html)
  return moduleIds
}

const bundle = await rolldown({
  input,
  platform: 'node',
  plugins: [withoutGetters, inAscii],
  transform: { target: 'node26' },
  logLevel: 'warn',
})
// Keep the names for stack traces. Removing whitespace and comments saves an agent 0.7 MiB.
const { output } = await bundle.write({
  dir: fresh,
  format: 'esm',
  minify: { compress: false, mangle: false, codegen: { removeWhitespace: true } },
  chunkFileNames: 'chunks/[name]-[hash].js',
})
await bundle.close()
const pageModules = await buildPage(`${fresh}/page.html.br`)
const modules = [...output.flatMap(({ moduleIds = [] }) => moduleIds), ...pageModules]
const packages = packagesOf(modules)
writeFileSync(`${fresh}/licenses.txt`, licensesOf(packages))
writeFileSync(`${fresh}/sbom.cdx.json`, sbomOf(packages))
for (const shell of ['bash', 'zsh', 'fish']) {
  const script = execFileSync(process.execPath, [`${fresh}/main.js`, 'completion', shell, '--generate'])
  writeFileSync(`${fresh}/completion.${shell}`, script)
}
if (process.argv.includes('--types')) {
  const options = [
    '--noEmit',
    'false',
    '--emitDeclarationOnly',
    '--declaration',
    '--rootDir',
    'src/operator',
    '--outDir',
    fresh,
  ]
  execFileSync('npx', ['tsc', ...options, '-p', 'tsconfig.build.json'], { stdio: 'inherit' })
}
if (existsSync('dist')) renameSync('dist', old)
renameSync(fresh, 'dist')
