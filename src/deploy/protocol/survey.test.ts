/** Tests the parsing of a host's survey, which is untrusted input. */
import { expect, test } from 'vitest'
import { run, buildScriptCommand } from '../../base/tools/index.ts'
import { predictJoinedAgent } from '../plan/setup.ts'
import { InvalidResponseError, parseResponse, parseSystemSurvey, Survey } from './survey.ts'

const RELEASE = { databases: [], settings: { services: {} } }

function parse(words: object) {
  const agent = { ...predictJoinedAgent('shop', 'a', '10.0.0.1'), releases: [RELEASE], ...words }
  return parseResponse(Survey, { version: '1', digest: '', network: { ips: [], routes: [] }, agent })
}

test.for([
  { ip: '0.0.0.0/0' },
  { httpsPort: '1@localhost:8443/admin' },
  { salt: '' },
  { trees: ['../../etc'] },
  { releases: [{ ...RELEASE, hosts: { skipped: '0.0.0.0/0' } }] },
  { releases: [{ ...RELEASE, trees: ['../../etc'] }] },
  { releases: [{ ...RELEASE, settings: { services: { web: { volumes: 7 } } } }] },
  { application: { complete: 'all' } },
])('a survey that contains %j is rejected', lie => {
  expect(parse({}).agent).toBeDefined()
  expect(() => parse(lie)).toThrow(InvalidResponseError)
})

test("this machine's survey is valid, even if a login script prints something first", async () => {
  const output = await run(buildScriptCommand('survey.sh'))
  const { freeKib } = parseSystemSurvey(`Welcome!\n${output}`, [])
  expect(freeKib).toBeGreaterThan(0)
})

test("the survey reports apt's version of each language, whether or not it is installed", {
  tags: 'system',
}, async () => {
  const names = ['python', 'ruby', 'php', 'go', 'java', 'node']
  const { languages } = parseSystemSurvey(await run(buildScriptCommand('survey.sh', ...names)), names)
  for (const name of names) expect(languages[name]).toMatch(/^\d+\.\d+\.\d+$/)
})
