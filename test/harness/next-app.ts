/**
 * The application that `create-next-app` generates, plus a server action. It is generated once, and
 * cached in node_modules/.cache with all the packages that its build needs, because the test hosts
 * can't reach the npm registry.
 */
import { execFileSync } from 'node:child_process'
import { cpSync, existsSync, mkdirSync, readFileSync, renameSync, rmSync, writeFileSync } from 'node:fs'
import { join, resolve } from 'node:path'

const GENERATOR = 'create-next-app@16.4.3'
const INSTALL = 'npm ci --include=dev'
const CACHE = resolve(import.meta.dirname, `../../node_modules/.cache/${GENERATOR}`)

/** Generates the application, unless it is in the cache. Only this step needs the registry. */
export function downloadNextApp(): void {
  if (existsSync(CACHE)) return
  const draft = `${CACHE}.new`
  rmSync(draft, { recursive: true, force: true })
  mkdirSync(draft, { recursive: true })
  const script = `npx --yes ${GENERATOR} app --yes --use-npm --skip-install --disable-git
    cd app && npm install --package-lock-only --no-omit-lockfile-registry-resolved
    npm_config_cache="$0/npm" ${INSTALL}
    rm -r node_modules && chmod -R a+rX "$0"`
  execFileSync('sh', ['-ec', script, draft], { cwd: draft, stdio: 'pipe' })
  renameSync(draft, CACHE)
}

/** Copies the application to `folder`, and npm's cache to `npmCache`. */
export function copyNextApp(folder: string, npmCache: string): void {
  cpSync(join(CACHE, 'app'), folder, { recursive: true })
  cpSync(join(CACHE, 'npm'), npmCache, { recursive: true })
  const edit = (name: string, change: (text: string) => string) =>
    writeFileSync(join(folder, name), change(readFileSync(join(folder, name), 'utf8')))
  // Remove the web fonts, because the build would try to download them.
  edit('app/layout.tsx', text =>
    text.replaceAll(/^import .*next\/font.*$|^const geist[^;]*;|\$\{geist\w+\.variable\}/gm, ''),
  )
  edit(
    'app/page.tsx',
    text => `import Order from "./order";\n${text.replace('</main>', '<Order />$&')}`,
  )
  writeFileSync(join(folder, 'app/actions.ts'), ACTIONS)
}

/**
 * Returns the service's settings.
 * @param npmCache The path of the copy of npm's cache, as the hosts see it.
 */
export function nextService(npmCache: string) {
  return {
    // Copy the cache, because npm needs to be able to write to it.
    build: `cp -ru ${npmCache}/_cacache/. ~/.npm/_cacache/ && ${INSTALL} && npm run build`,
    command: 'npm start',
    ready: { http: '/' },
    assets: '.next/static',
    env: {
      npm_config_offline: 'true',
      npm_config_registry: execFileSync('npm', ['config', 'get', 'registry']).toString().trim(),
      NEXT_TELEMETRY_DISABLED: '1',
    },
  }
}

/** Changes one line of the client-side code, so that the page shows `version` on its button. */
export function setNextVersion(folder: string, version: string): void {
  writeFileSync(join(folder, 'app/order.tsx'), ORDER.replace('VERSION', version))
}

const ACTIONS = `"use server";

export async function order() {
  return "ordered";
}
`

/** The button is disabled until the page's scripts run, and while a click waits for its result. */
const ORDER = `"use client";
import { useEffect, useState } from "react";
import { order } from "./actions";

export default function Order() {
  const [result, setResult] = useState("");
  useEffect(() => setResult("no click yet"), []);
  const click = async () => {
    setResult("");
    setResult(await order().catch(error => error.name));
  };
  return (
    <p>
      <button disabled={result === ""} onClick={click}>VERSION</button>
      <output>{result}</output>
    </p>
  );
}
`
