/**
 * Produces notes about files and pages that the operator might not expect to be public, or might
 * wrongly expect to be served.
 */
import { posix } from 'node:path'
import { isDeepStrictEqual } from 'node:util'
import { type ApplicationSpec, listUnservedDirectories, findPoolName } from '../../application/index.ts'
import type { DeclaredService } from '../../replicas/applications/schema.ts'
import type { RuleResults } from './steps.ts'

const PROTECTIONS = ['basic_auth', 'ip_allow_list', 'rate_limit']

export function* checkServedFiles({ services }: ApplicationSpec): RuleResults {
  for (const served of services) {
    const { name: service, php } = served
    const root = php ?? served.static
    if (root !== undefined && posix.normalize(`${root}/`) === './')
      yield { code: 'whole-folder-served', service, isPhp: php !== undefined }
    const paths = listUnservedDirectories(served, services)
    if (paths.length > 0) yield { code: 'data-not-served', service, paths }
  }
}

/**
 * Warns if a service has access restrictions or a rate limit, while another service runs the same code
 * without them. Clients may be able to reach a restricted page through that other service. Muster can't
 * rule this out, because only the application knows which URLs lead to the page.
 */
export function* checkAccessRuleBypass({ services, sections }: ApplicationSpec): RuleResults {
  const servers = services.flatMap(service => {
    const pool = findPoolName(service)
    if (pool === undefined) return []
    const keys = PROTECTIONS.filter(key => sections.balancer?.pools?.[pool]?.[key])
    return { name: service.name, program: identifyProgram(service), keys }
  })
  for (const { name, program, keys } of servers) {
    const open = servers.filter(
      other => isDeepStrictEqual(other.program, program) && keys.some(key => !other.keys.includes(key)),
    )
    if (open.length > 0)
      yield { code: 'protected-code-open', service: name, keys, others: open.map(other => other.name) }
  }
}

function identifyProgram({ php, static: site, build, settings }: DeclaredService): unknown[] {
  const directory = posix.join(settings.cwd ?? '.', php ?? site ?? '.', '/')
  return [directory, settings.command, settings.image, typeof build === 'object' && build]
}
