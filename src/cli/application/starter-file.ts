/** Proposes an application's first file from what its folder has. */
import { existsSync, readFileSync } from 'node:fs'
import { basename, resolve } from 'node:path'
import { stringify } from 'yaml'

type Service = Record<string, unknown>

interface Proposal {
  /** The file that the proposal comes from. */
  readonly from: string
  readonly packages: readonly string[]
  readonly services: Readonly<Record<string, Service>>
}

/** Returns the text of a `muster.yaml`, and the file that it comes from. Undefined if no file tells how to start. */
export function starterFile(
  hosts: readonly string[],
  domain: string,
): { from: string; text: string } | undefined {
  const proposal = fromDockerfile() ?? fromProcfile() ?? fromPackageJson()
  if (proposal === undefined) return undefined
  const { from, packages, services } = proposal
  const name =
    basename(resolve('.'))
      .toLowerCase()
      .replace(/[^a-z0-9]+/g, '-')
      .replace(/^[^a-z]+/, '')
      .slice(0, 24)
      .replace(/-$/, '') || 'app'
  const head = { name, hosts, ...(packages.length > 0 && { packages }) }
  const all = {
    ...services,
    ...(services['web'] && { web: { ...services['web'], domains: [domain] } }),
  }
  return {
    from,
    text: stringify({ ...head, services: all }, { aliasDuplicateObjects: false, lineWidth: 0 }),
  }
}

function textOf(path: string): string | undefined {
  return existsSync(path) ? readFileSync(path, 'utf8') : undefined
}

function fromDockerfile(): Proposal | undefined {
  const text = textOf('Dockerfile')
  if (text === undefined) return undefined
  const port = Number([...text.matchAll(/^\s*EXPOSE\s+(\d+)/gim)].at(-1)?.[1] ?? 3000)
  return {
    from: 'Dockerfile',
    packages: [],
    services: { web: { build: { dockerfile: 'Dockerfile' }, port } },
  }
}

function fromProcfile(): Proposal | undefined {
  const lines = [...(textOf('Procfile') ?? '').matchAll(/^([A-Za-z0-9][\w-]*):\s*(.*\S)/gm)]
  const { packages, build, prefix } = toolsOf()
  const { release, ...commands } = Object.fromEntries(
    lines.map(([, name = '', command]) => [name, `${prefix}${command}`]),
  )
  const services = Object.entries(commands).map(([name, command], index) => [
    name,
    { build, command, ...(index === 0 && { pre_deploy: release }) },
  ])
  return services.length === 0
    ? undefined
    : { from: 'Procfile', packages, services: Object.fromEntries(services) }
}

function fromPackageJson(): Proposal | undefined {
  const { scripts, main } = manifest()
  const { packages, build } = toolsOf()
  const command = scripts?.['start']
    ? 'npm start'
    : existsSync(main ?? 'server.js') && `node ${main ?? 'server.js'}`
  return command && existsSync('package.json')
    ? { from: 'package.json', packages, services: { web: { build, command } } }
    : undefined
}

function manifest(): { scripts?: Record<string, string>; main?: string } {
  return JSON.parse(textOf('package.json') ?? '{}')
}

/** Returns how the hosts get the application's libraries. `prefix` lets a command find them. */
function toolsOf(): { packages: string[]; build: string | undefined; prefix: string } {
  if (existsSync('requirements.txt')) {
    const build = 'python3 -m venv .venv && .venv/bin/pip install -r requirements.txt'
    return { packages: ['python3-venv'], build, prefix: '. .venv/bin/activate && exec ' }
  }
  if (!existsSync('package.json')) return { packages: [], build: undefined, prefix: '' }
  const install = existsSync('package-lock.json') ? 'npm ci' : 'npm install'
  const build = manifest().scripts?.['build']
    ? `${install} --include=dev && npm run build`
    : `${install} --omit=dev`
  return { packages: ['nodejs', 'npm'], build, prefix: '' }
}
