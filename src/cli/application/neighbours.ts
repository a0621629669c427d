/**
 * Gives a new host or a new balancer the active releases of the other applications of its cluster. They travel from
 * host to host through this computer, so their repositories are not needed.
 */
import { joinNames, messageOf } from '../../base/tools/index.ts'
import { labelOf } from '../../config/application.ts'
import { releaseNameOf } from '../../replicas/applications/schema.ts'
import type { ApplicationHosts, Member } from './application-hosts.ts'
import { type HostWork, onEach } from './hosts.ts'
import { storeOn } from './rollout.ts'
import { Targets } from './targets.ts'

type Neighbour = Member['agent']['applications'][number]

/** Never fails for one of them. Only its own deploy could repair that, and this one must go on. */
export async function bringNeighbours(hosts: ApplicationHosts, work: HostWork): Promise<void> {
  const { application, terminal, signal } = work
  const { members } = hosts
  // A plain host could invent an application, and so claim names. So its applications are named, but never copied.
  const routed = members
    .flatMap(({ agent }) => (agent.isBalancer ? agent.applications : []))
    .filter(({ hasRoutes }) => hasRoutes)
  const known = [...routed, ...members.flatMap(({ agent }) => agent.applications)]
  for (const name of new Set(
    known.map(other => other.name).filter(other => other !== application.name),
  )) {
    const neighbour = known.find(other => other.name === name) as Neighbour
    const lacking = members.filter(host => lacks(host, neighbour, hosts))
    if (lacking.length > 0 && !routed.includes(neighbour)) {
      terminal.say(
        `warning: no balancer here has the routes of ${name}. Run muster deploy in its folder. Its services and data stay as they are`,
      )
      continue
    }
    const left = members
      .filter(host => !lacking.includes(host))
      .flatMap(host => copyOn(host, name)?.lacks ?? [])
    const missing =
      lacking.length === 0
        ? []
        : await bring(neighbour, lacking, hosts, work).catch(failure => {
            signal.throwIfAborted()
            return [`what could not be copied (${messageOf(failure)})`]
          })
    const all = [...new Set([...left, ...missing])]
    if (all.length > 0) terminal.say(`note: ${name} needs a deploy of its own, for ${joinNames(all)}`)
  }
}

/** True if a host lacks an application that belongs there, or is a balancer without its routes. */
function lacks(host: Member, neighbour: Neighbour, hosts: ApplicationHosts): boolean {
  const { name, balancers } = neighbour
  const own = copyOn(host, name)
  if (own !== undefined) return host.agent.isBalancer && !own.hasRoutes
  if (labelIn(neighbour, host) !== undefined) return true
  // A new balancer stands in for one that the application has lost.
  const isAlive = (ip: string) =>
    host.agent.members.some(
      member => member.ip === ip && member.isBalancer && member.status === 'alive',
    )
  return hosts.isNewBalancer(host) && !balancers.every(isAlive)
}

/** @returns what the hosts still lack */
async function bring(
  neighbour: Neighbour,
  lacking: readonly Member[],
  hosts: ApplicationHosts,
  own: HostWork,
): Promise<string[]> {
  const { name } = neighbour
  const { terminal, signal } = own
  const isLacking = ({ connection }: Member) => lacking.some(host => host.connection === connection)
  // The other application's file can have other names for the hosts.
  const renamed = hosts.members
    .filter(host => isLacking(host) || copyOn(host, name) !== undefined)
    .map(host => {
      const label = labelIn(neighbour, host) ?? labelOf(host.destination)
      return { ...host, destination: label, label }
    })
  const labels = new Set([...Object.keys(neighbour.hosts), ...renamed.map(({ label }) => label)])
  const head = { name, hosts: [...labels].map(destination => ({ destination })), balancers: undefined }
  const work = { ...own, application: { ...own.application, ...head, secondFile: undefined } }
  try {
    const theirs = await hosts.ofNeighbour(renamed, work)
    const receivers = theirs.members.filter(isLacking)
    const target = new Targets(theirs, false, work).running()
    const { release, number, commit, subject, user } = target.deploy
    await theirs.installFor(target.application, releaseNameOf(release))
    await storeOn(receivers, target, { isBack: false, mayRestart: () => false }, work)
    return (
      await onEach(receivers, async host => {
        if (host.agent.application.complete[0]?.number !== number) {
          const offer = { release, number, commit, subject, user }
          await host.connection.stage(name, 'offer', offer, { signal })
        }
        const { settings, lacks: missing = [] } = target.releaseOf(host)
        const what = Object.keys(settings.services).length > 0 ? 'runs' : 'has the routes of'
        terminal.say(`${what} ${name}, with release ${releaseNameOf(release)}`, host.connection.label)
        return missing
      })
    ).flat()
  } finally {
    for (const { connection } of renamed) connection.endStage(name)
  }
}

function copyOn({ agent }: Member, name: string): Neighbour | undefined {
  return agent.applications.find(other => other.name === name)
}

/** Returns the name of a host in an application's file. Undefined if it is none of its hosts. */
function labelIn({ hosts }: Neighbour, { label, agent }: Member): string | undefined {
  return (
    Object.keys(hosts).find(name => hosts[name] === agent.ip) ??
    (Object.hasOwn(hosts, label) ? label : undefined)
  )
}
