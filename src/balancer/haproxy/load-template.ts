import type { BalancerConfig } from './config/config.ts'
import { BUILT_IN_TEMPLATES } from './file/built-in-templates.ts'
import { readTemplate } from './drivers/files.ts'
import { compileTemplate, type Render, requireBindLine } from './file/template.ts'

/** Compiles the built-in template, or the user's. @throws TemplateError */
export async function loadTemplate(config: BalancerConfig): Promise<Render> {
  const { template } = config
  if (typeof template === 'string')
    return compileTemplate(BUILT_IN_TEMPLATES[template], template, config)
  const source = template.source ?? (await readTemplate(template.path))
  return requireBindLine(await compileTemplate(source, template.path, config), template.path)
}
