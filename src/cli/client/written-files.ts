/** Asks about the files that a deploy would leave behind, and puts the answer into the application's file. */
import { readFileSync, writeFileSync } from 'node:fs'
import { isMap, parseDocument } from 'yaml'
import { APPLICATION_FILE } from '../../application/index.ts'
import { groupBy, joinNames } from '../../base/tools/index.ts'
import type { Refusal } from '../../deploy/index.ts'
import { PROCESSES } from '../../replicas/applications/index.ts'
import { ask, hasTerminal } from '../output/ask.ts'
import { printMessage } from '../output/output.ts'

/** @returns true if it has changed the file, so that the deploy can begin again */
export async function settleWrittenFiles(refusals: readonly Refusal[]): Promise<boolean> {
  const all = refusals.flatMap(refusal =>
    refusal.code === 'written-files' && refusal.advice ? { ...refusal, ...refusal.advice } : [],
  )
  // A file that no volume can keep needs a change to the application. A compromised one chooses its paths.
  const isPlain = all.every(
    ({ loose, paths }) =>
      loose.length === 0 && paths.every(({ path }) => /^(?!.*\.\.)[\w~./@+-]*\w$/.test(path)),
  )
  if (!hasTerminal() || all.length === 0 || !isPlain) return false
  const document = parseDocument(readFileSync(APPLICATION_FILE, 'utf8'))
  for (const [service, own] of groupBy(all, each => each.service)) {
    const settings = document.getIn(['services', service])
    if (!isMap(settings)) return false
    const set = (key: string, list: readonly string[]) =>
      settings.set(key, document.createNode([...new Set(list)], { flow: true }))
    const hosts = [...new Set(own.map(({ host }) => host))]
    // A host must not get a service by its own word. Only one that runs everywhere is chosen here.
    if (hosts.length > 1 && ['hosts', 'data', 'volumes'].some(key => settings.has(key))) return false
    const isBuilt = own.some(({ paths }) =>
      paths.some(({ path }) => /\b(dist|build|assets)\b/.test(path)),
    )
    const labelOf = (host: string) =>
      hosts.length > 1
        ? `Yes: keep those of ${host}, and run ${service} only there. The others are set aside`
        : `Yes: keep them, and run ${service} on one host`
    const answer = await ask({
      text: `Must ${joinNames([...new Set(own.flatMap(({ paths }) => paths.map(({ path }) => path)))])} outlast a deploy? Do not keep what the application makes anew at each start: no deploy renews a path that is kept.`,
      choices: {
        ...Object.fromEntries(hosts.map(host => [host, labelOf(host)])),
        '-no': 'No: each deploy may DELETE them',
        '-stop': `Stop. I will change ${APPLICATION_FILE} myself`,
      },
      default: hosts.length === 1 && !isBuilt ? (hosts[0] as string) : '-stop',
    })
    if (answer === '-stop') return false
    if (answer === '-no')
      set(
        'ephemeral',
        own.flatMap(({ ephemeral }) => ephemeral),
      )
    else {
      set(
        own[0]?.replica === PROCESSES ? 'data' : 'volumes',
        own.flatMap(({ keep }) => keep),
      )
      set('hosts', [answer])
      settings.delete('scale')
    }
  }
  writeFileSync(APPLICATION_FILE, document.toString({ lineWidth: 0, flowCollectionPadding: false }))
  printMessage(`${APPLICATION_FILE} has your answer. Commit it.`)
  return true
}
