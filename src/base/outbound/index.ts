/**
 * Connects to the servers of other programs, such as registries and log servers. Handles addresses, TLS,
 * tokens from files, and HTTP.
 * Each wait has a deadline, and each response has a size limit. Error messages show no secret, and are
 * written to be used inside a sentence for the operator. Import this module only from code that is
 * loaded lazily.
 */
export {
  asksForTls,
  type Connection,
  type RemoteAddress,
  type Credentials,
  networkProblem,
  readFlag,
  readLogin,
  readSmallFile,
  readTls,
  readToken,
  type Tls,
  tlsOptionsOf,
  toEndpoint,
} from './drivers/connection.ts'
export { HttpClient, type HttpRequest, StatusError } from './drivers/http-client.ts'
export { localPortProblem, type Secret } from './drivers/local-port.ts'
