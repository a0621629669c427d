/**
 * messages: turns codes into sentences for people. No code ever reads a sentence.
 */
export {
  type AddressWarning,
  type BalancerProblem,
  type CertificateMessage,
  type CodedMessage,
  type GuestRefusal,
  isCertificateMessage,
  isGuestRefusal,
  type PoolBelowMinimum,
  type RequestCause,
  type Rollout,
  type ServerCounts,
  toBalancerProblem,
  type Warning,
} from './codes.ts'
export { type CheckCode, CHECKS, type Code, FINDINGS, type Sentence } from './sentences.ts'
export {
  fillTemplate,
  joinNames,
  logWithSentences,
  quoteLine,
  reasonFields,
  toOneLine,
  toSentence,
  valueAt,
} from './to-sentence.ts'
