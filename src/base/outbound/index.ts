/**
 * Connects to external servers, such as registries and log servers. Handles addresses, TLS, token files
 * and HTTP.
 *
 * Every wait has a timeout, and every response has a size limit. Error messages never reveal secrets,
 * and are worded so that they can be embedded in a message for the operator.
 *
 * Import this module only from code that is loaded lazily.
 */
export {
  hasTlsSettings,
  type Connection,
  type RemoteAddress,
  type Credentials,
  describeNetworkError,
  readBooleanEnv,
  readLogin,
  readSmallFile,
  readTlsFiles,
  readToken,
  type Tls,
  toTlsOptions,
  parseRemoteAddress,
} from './drivers/connection.ts'
export { HttpClient, type HttpRequest, StatusError } from './drivers/http-client.ts'
export { findUntrustedPeerReason, type SecretRecipients } from './drivers/local-port.ts'
