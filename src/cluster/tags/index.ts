/** Encodes and decodes the tags and records of members. No other module knows their format. */
export { balancersIn, hostsOf, otherBalancers, traefikAgentsIn } from './balancers.ts'
export {
  deployingPoolsIn,
  type Endpoint,
  formatPoolTag,
  isServerAddress,
  mayHaveServers,
  namedServers,
  readEndpoints,
  readPortRanges,
  serverName,
  usesPortOfPool,
} from './endpoints.ts'
export {
  type Announcer,
  type EntryOf,
  type HostCondition,
  type HostRecord,
  LocalReplicasSchema,
  OwnRecord,
  RECORD_LIMITS,
  RecordCopy,
  recordOf,
  type Section,
} from './record.ts'
export {
  applicationsIn,
  balancerViewIn,
  callersOf,
  completeNumberIn,
  concurrenciesIn,
  deployNumberIn,
  hasLease,
  localReplicasIn,
  type OrchestratorCaller,
  peerOf,
  poolsIn,
  unreadyPoolsIn,
  withoutServices,
} from './scale.ts'
export { applicationOf, isBalancer, isContainerAgent, readableTags } from './tags.ts'
