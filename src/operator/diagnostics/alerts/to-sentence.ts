/**
 * Combines the message tables of all modules, for use in reports, the event log and the agent's log.
 */
import { CERTIFICATE_SENTENCES, type CertificateMessage } from '../../../balancer/acme/sentences.ts'
import { type Log, type LogFields, createSentenceFormatter } from '../../../base/tools/index.ts'
import { type Rollout, ROLLOUT_SENTENCES } from '../../../replicas/rollout/sentences.ts'
import { DRAIN_SENTENCES, type PoolBelowMinimum } from '../../../balancer/drain/sentences.ts'
import type { DriftReport, MissingSetting } from '../../../balancer/haproxy/index.ts'
import { DRIFT_SENTENCES, MISSING_SETTING_SENTENCES } from '../../../balancer/haproxy/sentences.ts'
import type { Detection, Reason } from '../../../balancer/pool/index.ts'
import { DETECTIONS, SERVER_REASONS } from '../../../balancer/pool/sentences.ts'
import { CONTAINER_SENTENCES, type ContainerReason } from '../../../balancer/routes/sentences.ts'
import { SCALE_REASONS, type ScaleReason } from '../../../replicas/autoscaler/sentences.ts'
import { REPLICA_SENTENCES, type ReplicaMessage } from '../../../replicas/scheduler/sentences.ts'
import { SERVICE_REASONS, type ServiceMessage } from '../../../host/supervisor/sentences.ts'
import { MOVE_SENTENCES, type MoveMessage } from '../../../balancer/vip/sentences.ts'
import { type ModuleAlert, RAISED_ALERTS } from './rules/raised.ts'

/** Any message that has a `code` field. */
export type CodedMessage =
  | ModuleAlert
  | Reason
  | ServiceMessage
  | ContainerReason
  | MoveMessage
  | CertificateMessage
  | NonNullable<CertificateMessage['also']>
  | PoolBelowMinimum
  | ScaleReason
  | ReplicaMessage
  | Rollout

/**
 * The tables of sentences, keyed by the name of a message field. The value of that field selects a
 * sentence from the table.
 */
export const SENTENCES = {
  code: {
    ...RAISED_ALERTS,
    ...SERVER_REASONS,
    ...SERVICE_REASONS,
    ...CONTAINER_SENTENCES,
    ...MOVE_SENTENCES,
    ...CERTIFICATE_SENTENCES,
    ...DRAIN_SENTENCES,
    ...SCALE_REASONS,
    ...REPLICA_SENTENCES,
    ...ROLLOUT_SENTENCES,
  },
  detector: DETECTIONS,
  setting: MISSING_SETTING_SENTENCES,
  outcome: DRIFT_SENTENCES,
}

export const toSentence = createSentenceFormatter<
  CodedMessage | Detection | MissingSetting | Pick<DriftReport, 'outcome'>
>(SENTENCES)

/**
 * Returns the two fields in which reports and event log records store a reason: `why` is the coded
 * message, and `reason` is its sentence.
 */
export function reasonFields<R extends CodedMessage>(
  why: R,
): { readonly reason: string; readonly why: R } {
  return { reason: toSentence(why), why }
}

/**
 * Wraps a logger so that any field that holds a message with a known code is logged as that message's
 * sentence.
 */
export function createSentenceLog(log: Log): Log {
  const convert = (fields: LogFields) =>
    Object.fromEntries(
      Object.entries(fields).map(([key, value]) => [
        key,
        hasSentence(value) ? toSentence(value) : value,
      ]),
    )
  return {
    error: (fields, sentence) => log.error(convert(fields), sentence),
    warn: (fields, sentence) => log.warn(convert(fields), sentence),
    info: (fields, sentence) => log.info(convert(fields), sentence),
    debug: (fields, sentence) => log.debug(convert(fields), sentence),
    child: fields => createSentenceLog(log.child(fields)),
  }
}

function hasSentence(value: unknown): value is CodedMessage | Detection {
  if (typeof value !== 'object' || value === null) return false
  const { code = '', detector = '' } = value as { code?: string; detector?: string }
  return Object.hasOwn(SENTENCES.code, code) || Object.hasOwn(DETECTIONS, detector)
}
