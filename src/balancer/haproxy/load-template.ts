import type { BalancerConfig } from './config/config.ts'
import { TemplateError } from './config/errors.ts'
import { listProtections } from './config/protections.ts'
import { parseStructure } from './file/config-structure.ts'
import { hasProtectionLines } from './file/protections.ts'
import { BUILT_IN_TEMPLATES } from './file/built-in-templates.ts'
import { readTemplate } from './drivers/config-files.ts'
import type { TemplateData } from './file/data.ts'
import { withMapEntries } from './file/domain-maps.ts'
import { compileTemplate, exampleData, type Render, requireBindLine } from './file/template.ts'
import { findUnusedSettings } from './unused-settings.ts'

/**
 * Compiles the configured HAProxy template, which is either built in or provided by the user.
 * @throws TemplateError
 */
export async function loadTemplate(config: BalancerConfig): Promise<Render> {
  const render = await compile(config)
  return Object.assign((data: TemplateData) => withMapEntries(render(data), config), render)
}

async function compile(config: BalancerConfig): Promise<Render> {
  const { template } = config
  if (typeof template === 'string')
    return compileTemplate(BUILT_IN_TEMPLATES[template], template, config, true)
  const source = template.source ?? (await readTemplate(template.path))
  const render = await compileTemplate(source, template.path, config)
  assertTemplateProtectsPools(render, config, template.path)
  const unusedSettings = await findUnusedSettingsCached(source, config, render)
  return Object.assign(requireBindLine(render, template.path), { unusedSettings })
}

/**
 * Caches the last result of `findUnusedSettings`, because `muster why`, `doctor` and `plan` load the
 * template again, and it has usually not changed.
 */
let lastSearch: { readonly key: string; readonly unused: readonly string[] } | undefined

async function findUnusedSettingsCached(source: string, config: BalancerConfig, render: Render) {
  const key = JSON.stringify([source, { ...config, template: undefined }])
  if (lastSearch?.key !== key) lastSearch = { key, unused: await findUnusedSettings(config, render) }
  return lastSearch.unused
}

/**
 * Rejects a template that omits `protectionLines` for a pool with settings such as `basic_auth` or
 * `ip_allow_list`. Those lines enforce the settings, so a warning wouldn't be enough: the pool would be
 * open to everyone.
 * @throws TemplateError
 */
function assertTemplateProtectsPools(render: Render, config: BalancerConfig, path: string): void {
  const pools = Object.entries(config.pools).filter(([, pool]) => listProtections(pool).length > 0)
  const structure = pools.length === 0 ? [] : parseStructure(render(exampleData(config)))
  for (const [name, pool] of pools)
    if (!hasProtectionLines(structure, name))
      throw new TemplateError(
        `${path}: ${listProtections(pool).join(', ')} of pool ${name} would have no effect. Begin each backend of the pool with protectionLines, as in the output of muster template`,
      )
}
