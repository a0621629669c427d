/** Encodes and decodes the tags and records of members. No other module knows their format. */
export {
  listAliveBalancers,
  listHostsWithService,
  listOtherBalancers,
  listTraefikAgents,
} from './balancers.ts'
export {
  listDeployingPools,
  type Endpoint,
  formatPoolTag,
  isAllowedServerAddress,
  mayHaveServers,
  listAnnouncedServers,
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
  listAnnouncedApplications,
  toBalancerAnnouncement,
  listOrchestratorCallers,
  getCompletedDeployNumber,
  computePoolConcurrencies,
  getRunningDeployNumber,
  hasLease,
  getLocalReplicas,
  type OrchestratorCaller,
  toPeer,
  listAnnouncedPools,
  listUnreadyPools,
  withoutRefusedServices,
} from './scale.ts'
export {
  getApplicationPrefix,
  isBalancer,
  isContainerAgent,
  RECORD_TAG,
  withoutInternalTags,
} from './tags.ts'
