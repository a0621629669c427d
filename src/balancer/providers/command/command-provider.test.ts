import { expect, test } from 'vitest'
import { eventually } from '../../../../test/harness/wait.ts'
import { poolContext } from '../../../../test/support/provider-conformance.ts'
import { Scope } from '../../../base/tools/index.ts'
import { startCommandProvider } from './command-provider.ts'

const LIST = `echo '[{"targets": ["10.0.0.1"]}]'`

test.each([
  [
    `${LIST}; echo "TOKEN=s3cret has expired" >&2; exit 3`,
    'it exited with status 3: "TOKEN=*** has expired"',
  ],
  ['true', 'it is empty'],
  ['echo "Enter your password"; read x', 'it exited with status 1'],
  ['yes', 'it printed more than 4 MiB'],
  ['sleep 600', 'its timeout'],
  [`sleep 600 & ${LIST}`, '10.0.0.1:3000'],
])('the command %s results in: %s', async (run, expected) => {
  await using scope = new Scope()
  const from = { run, interval: 60_000, timeout: run === 'sleep 600' ? 100 : 120_000 }
  const provider = await startCommandProvider(from, poolContext(), scope)
  const said = () => {
    const listing = provider.list()
    return 'unknown' in listing ? listing.unknown : listing.servers.map(({ name }) => name).join()
  }
  expect(await eventually(said, text => !text.includes('not answered yet'))).toContain(expected)
})
