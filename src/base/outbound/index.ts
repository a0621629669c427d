/**
 * Reaches the servers of other programs, such as registries and log servers: addresses, TLS, tokens from files, and HTTP.
 *
 * Each wait has a deadline, and each answer has a limit. The message of an error is a part of a sentence for the
 * operator, and shows no secret. Import this module only from code that is loaded late.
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
