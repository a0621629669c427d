/** tags: reads and writes the tags of members. No other module knows their format. */
export { balancersIn, hostsOf, otherBalancers, traefikAgentsIn } from './balancers.ts'
export { type OrchestratorCaller, callersOf, callerTags } from './callers.ts'
export {
  deployingPoolsIn,
  type Endpoint,
  isServerAddress,
  namedServers,
  readEndpoints,
  readPortRanges,
  serverName,
} from './endpoints.ts'
export {
  balancerViewIn,
  concurrenciesIn,
  downTags,
  parseLocalReplicas,
  localReplicasText,
  peerOf,
  localReplicasIn,
  localReplicasTags,
  unreadyPoolsIn,
  wantedTags,
  withoutServices,
} from './scale.ts'
export {
  applicationOf,
  applicationsIn,
  completeNumberIn,
  deployNumberIn,
  isBalancer,
  hasLease,
  isContainerAgent,
  mayHaveServers,
  poolsIn,
  routesVersionIn,
  usesPortOfPool,
  withoutScaleTags,
} from './tags.ts'
export { ENDPOINTS_WITHOUT_RANGES_MAX, formatPoolTag, shortenPoolTag } from './endpoints.ts'
