import { hintFor } from '../../../base/tools/index.ts'
import { isPoolName } from '../../../cluster/tags/tags.ts'
import {
  type ContainerFacts,
  exposedPort,
  Given,
  type LabelProblem,
  listOf,
  poolNameFor,
  type ParsedLabels,
  refused,
  toNumber,
  whyPortIsNeeded,
} from './reading.ts'
import { LABEL_POOL_PREFIX } from '../route-group.ts'

const LABELS = ['pool', 'port', 'weight', 'host', 'path'].map(name => `muster.${name}`)

/** Parses the labels `muster.pool`, `muster.port`, `muster.weight`, `muster.host` and `muster.path`. */
export function readMusterLabels(container: ContainerFacts): ParsedLabels {
  const given = new Given(container.labels, 'muster.')
  const path = given.take('muster.path')
  const routes = listOf(given.take('muster.host') ?? '').map(host => ({ host, path }))
  const givenPool = given.take('muster.pool')
  const portText = given.take('muster.port')
  const weightText = given.take('muster.weight') ?? '1'
  const problems: LabelProblem[] = given
    .rest()
    .map(label => ({ label, problem: `is not known${hintFor(label, LABELS)}` }))
  const refuse = (label: string, problem: string): ParsedLabels => {
    return refused(routes, [...problems, { label, problem, isRefusal: true }])
  }
  const isSite = routes.length > 0
  if (!isSite && path !== undefined) return refuse('muster.path', 'requires a domain in muster.host')
  if (isSite && givenPool !== undefined)
    problems.push({
      label: 'muster.pool',
      problem: 'has no effect, because muster.host creates its own pool',
    })
  const pool = isSite ? poolNameFor(routes) : (givenPool ?? 'web')
  if (!isPoolName(pool))
    return refuse('muster.pool', 'must be 1 to 48 letters, digits, hyphens or underscores')
  if (!isSite && (pool.startsWith(LABEL_POOL_PREFIX) || pool.startsWith('muster-')))
    return refuse('muster.pool', `names that begin with ${LABEL_POOL_PREFIX} or muster- are reserved`)
  const port = portText === undefined ? exposedPort(container) : toNumber(portText, 1, 65535)
  if (port === undefined)
    return refuse(
      'muster.port',
      portText === undefined ? whyPortIsNeeded(container) : 'must be a port between 1 and 65535',
    )
  const weight = toNumber(weightText, 0, 256)
  if (weight === undefined) return refuse('muster.weight', 'must be between 0 and 256')
  return {
    servers: [{ pool, port, weight, settings: {} }],
    routes: routes.map(route => ({ ...route, pool })),
    problems,
  }
}
