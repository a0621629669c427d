/** Finds services that run with different environment variables on different hosts. */
import type { EnvironmentFacts } from './facts.ts'

export interface EnvironmentDifference {
  /** The name of the service. */
  readonly name: string
  readonly variables: readonly string[]
  /** Groups of hosts that have the same values for `variables`. The largest group is first. */
  readonly groups: readonly (readonly string[])[]
}

export function findEnvironmentDifferences(all: readonly EnvironmentFacts[]): EnvironmentDifference[] {
  return [...Map.groupBy(all, ({ service }) => service)].flatMap(([name, environments]) => {
    const hosts = environments.map(({ node, variables }) => ({
      node,
      digests: new Map(variables.map(({ name, digest }) => [name, digest])),
    }))
    const names = new Set(hosts.flatMap(({ digests }) => [...digests.keys()]))
    // Muster sets this variable itself, and it differs between the hosts during every deploy.
    names.delete('SOURCE_COMMIT')
    // Each digest holds two hashes of the value: one with the host's own name and IP address removed,
    // and one of the unchanged value (see `listHashedEnvironments`). A variable only differs if the
    // hosts disagree on both hashes.
    const differs = (variable: string) =>
      [0, -1].every(
        form =>
          new Set(hosts.map(({ digests }) => digests.get(variable)?.split(' ').at(form))).size > 1,
      )
    const variables = [...names].filter(differs).sort()
    if (variables.length === 0) return []
    const alike = Map.groupBy(hosts, ({ digests }) =>
      variables.map(variable => digests.get(variable)?.split(' ')[0]).join(),
    )
    const groups = [...alike.values()].map(same => same.map(({ node }) => node).sort())
    return { name, variables, groups: groups.sort((a, b) => b.length - a.length) }
  })
}
