import { expect, test } from 'vitest'
import { UsageError } from '../../base/tools/index.ts'
import type { SerfMember } from '../../gossip/serf/index.ts'
import { errorText, EXIT, chooseExitCode } from '../output/exit.ts'
import { formatMemberChange, diffMembers } from '../output/members-text.ts'
import { parseTags } from '../options/tag-options.ts'

function member(name: string, o: Partial<SerfMember> = {}): SerfMember {
  const versions = {
    protocolMin: 1,
    protocolMax: 5,
    protocolCur: 2,
    delegateMin: 2,
    delegateMax: 5,
    delegateCur: 5,
  }
  const addr = Uint8Array.of(10, 0, 0, 7)
  const identity = { name, addr, ip: '10.0.0.7', port: 7946, tags: {}, status: 'alive' as const }
  return { ...identity, ...versions, statusLTime: 0, goneAtMs: 0, ...o }
}

test('`members --watch` reports members that joined, changed or are gone', () => {
  const before = [member('a'), member('b'), member('c'), member('d')]
  const after = [
    member('a'),
    member('b', { status: 'failed' }),
    member('c', { tags: { role: 'db' } }),
    member('e'),
  ]
  const changes = diffMembers(before, after)
  expect(changes.map(({ change, member: { name } }) => `${name} ${change}`)).toEqual([
    'b failed',
    'c updated',
    'e joined',
    'd gone',
  ])
  expect(formatMemberChange(changes[1] as (typeof changes)[number], 0)).toBe(
    '1970-01-01T00:00:00Z  c  updated  10.0.0.7:7946  role=db',
  )
})

test('a tag needs a key and an equals sign, and its value can contain more equals signs', () => {
  expect(parseTags(['a=b=c', 'd='])).toEqual({ a: 'b=c', d: '' })
  for (const text of ['a', '=b', '']) expect(() => parseTags([text])).toThrow(UsageError)
})

test('an error from the agent says what to do, and each cause has its own exit status', () => {
  const failure = (code: string, message: string) => Object.assign(new Error(message), { code })
  expect(errorText(failure('RPC_AUTH', 'Authentication required'))).toContain('SERF_RPC_AUTH')
  expect(errorText(failure('RPC_REFUSED', '1 error occurred:\n\t* x\n\n'))).toBe(
    '1 error occurred:\n\t* x',
  )
  expect(chooseExitCode(failure('RPC_TIMED_OUT', ''))).toBe(EXIT.timedOut)
})
