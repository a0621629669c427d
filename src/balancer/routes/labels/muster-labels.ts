import { formatSpellingHint } from '../../../base/tools/index.ts'
import { isPoolName } from '../../../cluster/tags/tags.ts'
import {
  type ContainerFacts,
  findDefaultPort,
  LabelReader,
  type LabelProblem,
  splitList,
  derivePoolName,
  type ParsedLabels,
  refuseContainer,
  parseIntegerInRange,
  explainMissingPort,
} from './parsed-labels.ts'
import { LABEL_POOL_PREFIX } from '../route-group.ts'

const LABELS = ['pool', 'port', 'weight', 'host', 'path'].map(name => `muster.${name}`)

/** Parses the labels `muster.pool`, `muster.port`, `muster.weight`, `muster.host` and `muster.path`. */
export function parseMusterLabels(container: ContainerFacts): ParsedLabels {
  const given = new LabelReader(container.labels, 'muster.')
  const path = given.take('muster.path')
  const routes = splitList(given.take('muster.host') ?? '').map(host => ({ host, path }))
  const givenPool = given.take('muster.pool')
  const portText = given.take('muster.port')
  const weightText = given.take('muster.weight') ?? '1'
  const problems: LabelProblem[] = given
    .listUnreadLabels()
    .map(label => ({ label, problem: `is not known${formatSpellingHint(label, LABELS)}` }))
  const refuse = (label: string, problem: string): ParsedLabels => {
    return refuseContainer(routes, [...problems, { label, problem, isRefusal: true }])
  }
  const isSite = routes.length > 0
  if (!isSite && path !== undefined) return refuse('muster.path', 'requires a domain in muster.host')
  if (isSite && givenPool !== undefined)
    problems.push({
      label: 'muster.pool',
      problem: 'has no effect, because muster.host creates its own pool',
    })
  const pool = isSite ? derivePoolName(routes) : (givenPool ?? 'web')
  if (!isPoolName(pool))
    return refuse('muster.pool', 'must be 1 to 48 letters, digits, hyphens or underscores')
  if (!isSite && (pool.startsWith(LABEL_POOL_PREFIX) || pool.startsWith('muster-')))
    return refuse('muster.pool', `names that begin with ${LABEL_POOL_PREFIX} or muster- are reserved`)
  const port =
    portText === undefined ? findDefaultPort(container) : parseIntegerInRange(portText, 1, 65535)
  if (port === undefined)
    return refuse(
      'muster.port',
      portText === undefined ? explainMissingPort(container) : 'must be a port between 1 and 65535',
    )
  const weight = parseIntegerInRange(weightText, 0, 256)
  if (weight === undefined) return refuse('muster.weight', 'must be between 0 and 256')
  return {
    servers: [{ pool, port, weight, settings: {} }],
    routes: routes.map(route => ({ ...route, pool })),
    problems,
  }
}
