/**
 * Tests the operations of a deploy against a fake agent. It takes 10 seconds for a request to that
 * agent to time out.
 * @module-tag system
 */
import { once } from 'node:events'
import { createServer } from 'node:http'
import { expect, onTestFinished, test } from 'vitest'
import { folderWith } from '../../../../test/support/folder-with.ts'
import { VERSION } from '../../../base/tools/index.ts'
import { HANDLERS, HostState } from './operations.ts'

test('a restore continues if the first status request to the agent times out (V30)', async () => {
  const stateDir = folderWith({})
  const socket = `${stateDir}/agent.sock`
  let statusRequests = 0
  const agent = createServer(({ url }, response) => {
    if (url !== '/v1/status') response.end(JSON.stringify({ stateDir, version: VERSION }))
    else if (statusRequests++ > 0) response.end(JSON.stringify({ services: [] }))
  })
  await once(agent.listen(socket), 'listening')
  onTestFinished(() => agent.close().closeAllConnections())

  const host = new HostState('shop', socket)
  // The application has no user on this machine, so there are no processes to kill.
  Object.assign(await host.getFiles(), { async killProcesses() {} })
  const vacated = HANDLERS.vacate(
    { isClean: false, named: {}, keepsFiles: true },
    {
      application: 'shop',
      socket,
      host,
      signal: new AbortController().signal,
      onLine() {},
      onReport() {},
    },
  )
  await expect(vacated).resolves.toBeUndefined()
})
