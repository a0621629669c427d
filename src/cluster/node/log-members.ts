import { formatAddress, type Log } from '../../base/tools/index.ts'
import { isMemberEvent, type SerfEvent } from '../../gossip/serf/index.ts'

/**
 * The log message for each member event. `member-update` isn't logged, because tags change whenever a
 * service starts or stops.
 */
const SENTENCES: Partial<Record<SerfEvent['kind'], string>> = {
  'member-join': 'a member joined',
  'member-leave': 'a member left',
  'member-failed': 'a member failed',
}

/** Logs one line for each member that joined, left or failed. Ignores all other events. */
export function logMemberEvent(event: SerfEvent, log: Log): void {
  const sentence = SENTENCES[event.kind]
  if (sentence === undefined || !isMemberEvent(event)) return
  for (const member of event.members)
    log.info(
      { member: member.name, address: formatAddress(member), role: member.tags['role'] },
      sentence,
    )
}
