import { mkdtempSync, rmSync } from 'node:fs'
import { createServer } from 'node:http'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import { silentLog, systemClock } from '../../../../base/tools/index.ts'
import { DockerClient } from '../../../../base/docker/index.ts'
import { ContainerLog } from './container-log.ts'

test("a container's output is read to the end even if the log cannot be written", async () => {
  const directory = mkdtempSync(join(tmpdir(), 'container-log-'))
  const socket = join(directory, 'docker')
  const line = Buffer.from('2026-12-21T22:51:28.123456789Z up\n')
  const frame = Buffer.concat([Buffer.from([1, 0, 0, 0, 0, 0, 0, line.length]), line])
  const engine = createServer(({ url = '' }, response) => {
    response.end(url.includes('/logs') ? frame : '{}')
  }).listen(socket)
  const warnings: string[] = []
  const log = { ...silentLog, warn: (_: object, sentence: string) => void warnings.push(sentence) }
  const output = new ContainerLog(
    new DockerClient(socket),
    `${directory}/full/log`,
    `${directory}/time`,
    { clock: systemClock, log },
  )
  await output.follow('web', new AbortController().signal)
  expect(warnings).toEqual(["cannot write a service's log; its lines are lost"])
  engine.close()
  rmSync(directory, { recursive: true })
})
