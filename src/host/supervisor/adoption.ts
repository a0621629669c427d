/** Decides what a supervisor does with the instances that the previous agent recorded. */
import { toServiceName } from '../logs/index.ts'
import { type ServiceOwner, placeholderSpec, parseReplicaNumber, type ServiceSpec } from './spec.ts'

/**
 * Returns the keys of the saved process records that belong to `owner`. A damaged record has no known
 * owner, so it is included if its service is in `configured`.
 * @param records maps the key of each record to its owner, or to undefined if the record is damaged
 */
export function listProcessRecordKeys(
  owner: ServiceOwner,
  configured: readonly ServiceSpec[],
  records: ReadonlyMap<string, ServiceOwner | undefined>,
): string[] {
  const isWanted = (key: string) =>
    configured.some(({ name, scale }) =>
      scale === undefined
        ? name === toServiceName(key)
        : parseReplicaNumber(name, toServiceName(key)) !== undefined,
    )
  return [...records]
    .filter(([key, recorded]) => (recorded === undefined ? isWanted(key) : recorded === owner))
    .map(([key]) => key)
}

/**
 * Returns the instances that the supervisor still has to add, as a map from instance key to spec. It
 * includes recorded services that are no longer wanted, so that the supervisor can adopt and then stop
 * them.
 * @param isManaged returns true if the supervisor already has an instance with this name
 */
export function findMissingInstances(
  wanted: readonly ServiceSpec[],
  recordedKeys: readonly string[],
  isManaged: (name: string) => boolean,
): Map<string, ServiceSpec> {
  const unwanted = recordedKeys
    .map(toServiceName)
    .filter(name => !wanted.some(spec => spec.name === name))
  const missing = [...wanted, ...unwanted.map(placeholderSpec)].filter(({ name }) => !isManaged(name))
  return new Map(
    missing.flatMap(spec => {
      const keys = recordedKeys.filter(key => toServiceName(key) === spec.name)
      return (keys.length > 0 ? keys : [spec.name]).map(key => [key, spec] as const)
    }),
  )
}

/**
 * Returns the spec for an adopted instance that is running with outdated settings. Its `stop`,
 * `register`, `public_ports` and `secrets` are taken from the wanted spec, if there is one.
 */
export function buildAdoptedSpec(outdated: ServiceSpec, wanted: ServiceSpec | undefined): ServiceSpec {
  const { stop, register, public_ports, secrets, replicaOf } = wanted ?? outdated
  return {
    ...outdated,
    stop,
    register,
    public_ports,
    secrets,
    ...(register && replicaOf && { replicaOf }),
  }
}
