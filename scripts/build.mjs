// Bundles the command line, `muster/ledger` and the sample application into dist/, so that the published package has no
// dependencies to resolve. With --types it also writes the declarations of `muster/ledger`. Code behind an `import()` gets a
// file of its own: a backend agent loads neither the template engine nor the demo. The new dist/ replaces the old one in one
// step, so that nobody starts from half of it. The dashboard becomes one compressed file, dist/page.html.br.
import { execFileSync } from 'node:child_process'
import { existsSync, readdirSync, readFileSync, renameSync, rmSync, writeFileSync } from 'node:fs'
import { brotliCompressSync } from 'node:zlib'
import { rolldown } from 'rolldown'

const input = {
  main: 'src/cli/main.ts',
  ledger: 'src/operator/ledger/index.ts',
  webapp: 'src/sandbox/drivers/apps/webapp/main.ts',
  'workers-app': 'src/sandbox/drivers/apps/workers.ts',
}

const fresh = `dist-${process.pid}.tmp`
const old = `dist-old-${process.pid}.tmp`
process.on('exit', () => {
  for (const path of [fresh, old]) rmSync(path, { recursive: true, force: true })
})
for (const signal of ['SIGINT', 'SIGTERM', 'SIGHUP']) process.on(signal, () => process.exit(1))

/**
 * An `import` of these reads all their properties. Node 24 then loads fetch, WebSocket and all CA certificates: 7 MiB and
 * 0.1 s for each process. `getBuiltinModule` does not.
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

/** V8 needs two bytes for each character of a file that has a single `…`. */
const inAscii = {
  name: 'in-ascii',
  generateBundle(_options, files) {
    for (const file of Object.values(files))
      if (file.type === 'chunk') file.code = file.code.replace(/[^\0-\x7f]/g, escaped)
  },
}
const escaped = unit => `\\u${unit.charCodeAt(0).toString(16).padStart(4, '0')}`

/** The directories of the packages that these modules come from. */
function packagesOf(modules) {
  const directories = modules.flatMap(
    path => /^.*\/node_modules\/(?:@[^/]+\/)?[^/]+(?=\/)/.exec(path) ?? [],
  )
  return [...new Set(directories)].sort()
}
const manifestIn = directory => JSON.parse(readFileSync(`${directory}/package.json`, 'utf8'))

/** Their licenses ask for this: the text must be in every copy. */
function licensesOf(packages) {
  const texts = packages.map(directory => {
    const file = readdirSync(directory).find(name => /^licen[cs]e/i.test(name))
    const { name, version, license } = manifestIn(directory)
    return `${name} ${version}: ${license}\n\n${file ? readFileSync(`${directory}/${file}`, 'utf8') : ''}`
  })
  return texts.join(`\n${'-'.repeat(80)}\n\n`)
}

/** Lists the bundled packages as CycloneDX. Scanners cannot find them, because the bundle has no package.json of them. */
function sbomOf(packages) {
  const componentIn = directory => {
    const { name, version, license } = manifestIn(directory)
    const purl = `pkg:npm/${name.replace('@', '%40')}@${version}`
    const licenses = typeof license === 'string' ? [{ expression: license }] : undefined
    return { type: 'library', 'bom-ref': purl, name, version, purl, licenses }
  }
  const libraries = packages.map(componentIn)
  const components = [...new Map(libraries.map(library => [library.purl, library])).values()] // npm may install one twice
  const { name, version } = manifestIn('.')
  const metadata = { component: { type: 'application', name, version } }
  return `${JSON.stringify({ bomFormat: 'CycloneDX', specVersion: '1.6', version: 1, metadata, components }, undefined, 2)}\n`
}

const PAGE_BYTES_MAX = 40_000

/** Writes the dashboard with its script and its style inside. @returns the modules in it */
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
  transform: { target: 'node20' },
  logLevel: 'warn',
})
// Names stay, for stack traces; without white space and comments an agent is 0.7 MiB smaller.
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
