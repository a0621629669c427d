/**
 * messages: turns codes into sentences for people. No code ever reads a sentence.
 * Each sentence is one printable line, even if the code is unknown, or a field is missing or hostile.
 *
 * To add a message: write its code and fields into `codes.ts`. The compiler then asks for its sentence in `sentences.ts`.
 */
export {
  addressBalancerText,
  addressRole,
  addressSummary,
  addressUseText,
  connectionsText,
} from './addresses.ts'
export {
  type AddressMessage,
  type AddressWarning,
  type BalancerProblem,
  type CertificateMessage,
  type CodedMessage,
  type ContainerReason,
  type AdmissionRefusal,
  isAddressProblem,
  isCertificateMessage,
  isAdmissionRefusal,
  type PoolBelowMinimum,
  type Rollout,
  type ScaleReason,
  type ServerCounts,
  type SinkWarning,
  toBalancerProblem,
  type Warning,
} from './codes.ts'
export {
  age,
  count,
  ifKnown,
  joinNames,
  MISSING,
  quoteLine,
  say,
  share,
  toOneLine,
  utc,
} from '../base/index.ts'
export { logWithSentences, reasonFields, toSentence } from './to-sentence.ts'
export {
  type Absence,
  absenceText,
  FAILURE_CODES,
  type FailureCode,
  failureText,
  type FigureLack,
  gapText,
  lackText,
} from './traffic.ts'
