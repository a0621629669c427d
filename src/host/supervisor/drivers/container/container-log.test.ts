import { once } from 'node:events'
import { mkdtempSync, readFileSync, rmSync, utimesSync, writeFileSync } from 'node:fs'
import { createServer } from 'node:http'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, onTestFinished, test } from 'vitest'
import { silentLog, systemClock } from '../../../../base/tools/index.ts'
import { DockerClient } from '../../../../base/docker/index.ts'
import { ContainerLog } from './container-log.ts'

const START_SECONDS = 1_790_000_000
const DAMAGED = 'damaged'
/** A line of Docker's log file: its second after `START_SECONDS`, a damaged line, or a raw frame. */
type Entry = number | typeof DAMAGED | Buffer

function toFrame(stream: number, text: string): Buffer {
  const header = Buffer.from([stream, 0, 0, 0, 0, 0, 0, 0])
  header.writeUInt32BE(text.length, 4)
  return Buffer.concat([header, Buffer.from(text)])
}

/** Reads a log as Docker does: it applies `tail`, gives up at a damaged line, and applies `since` last. */
function readLog(entries: readonly Entry[], since: number, tail: number): Buffer {
  const frames: Buffer[] = []
  for (const entry of entries.slice(Math.max(0, entries.length - tail))) {
    if (entry === DAMAGED)
      return Buffer.concat([...frames, toFrame(3, "Error grabbing logs: invalid character '\\x00'\n")])
    if (typeof entry !== 'number') frames.push(entry)
    else if (START_SECONDS + entry >= since) {
      const time = new Date((START_SECONDS + entry) * 1000).toISOString().replace('Z', '000000Z')
      frames.push(toFrame(1, `${time} ${entry}\n`))
    }
  }
  return Buffer.concat(frames)
}

async function startContainer(entries: Entry[] | 'refuses', logName = 'log') {
  const directory = mkdtempSync(join(tmpdir(), 'container-log-'))
  const socket = join(directory, 'docker')
  const docker = createServer(({ url = '' }, response) => {
    if (!url.includes('/logs')) return void response.end('{}')
    const query = new URLSearchParams(url.split('?')[1])
    const since = Number(query.get('since'))
    if (entries === 'refuses' || Number.isNaN(since))
      return void response.writeHead(500).end('{"message":"no log"}')
    response.end(readLog(entries, since, Number(query.get('tail') ?? Infinity)))
  }).listen(socket)
  onTestFinished(() => {
    docker.close()
    rmSync(directory, { recursive: true })
  })
  await once(docker, 'listening')
  const warnings: string[] = []
  const warn = (fields: object, sentence: string) =>
    void warnings.push(`${sentence} ${JSON.stringify(fields)}`)
  const logPath = join(directory, logName)
  const timePath = join(directory, 'time')
  const deps = { clock: systemClock, log: { ...silentLog, warn } }
  const output = new ContainerLog(new DockerClient(socket), logPath, timePath, deps)
  return {
    warnings,
    timePath,
    follow: () => output.follow('web', new AbortController().signal),
    readLines: () => readFileSync(logPath, 'utf8').trimEnd().split('\n'),
  }
}

test("a container's output is read to the end even if the log cannot be written", async () => {
  const { follow, warnings } = await startContainer([1], 'full/log')
  await follow()
  expect(warnings).toEqual([
    expect.stringContaining("cannot write a service's log; its lines are lost"),
  ])
})

test.each([0, 1, 2, 7, 8, 1_000])(
  'all %i lines after a line that Docker cannot decode are copied once, as are later lines (C3)',
  async count => {
    const later = Array.from({ length: count }, (_, index) => index + 2)
    const entries: Entry[] = [1, DAMAGED, ...later]
    const { follow, readLines, warnings } = await startContainer(entries)

    await follow()
    expect(readLines()).toEqual([1, ...later].map(String))
    entries.push(5_000)
    await follow()
    await follow()

    expect(readLines()).toEqual([1, ...later, 5_000].map(String))
    expect(warnings).toEqual([expect.stringContaining('invalid character')])
  },
)

test.each([
  ['has no timestamp', toFrame(1, 'secret words\n')],
  ['has a timestamp that is not a time', toFrame(1, '2026-13-45T99:00:00Z secret\n')],
  ['is empty', toFrame(1, '')],
  ['is too long', toFrame(1, 'secret'.repeat(400_000))],
])('a frame that %s is skipped with a warning (C3)', async (_, frame) => {
  const entries: Entry[] = [1, frame]
  const { follow, readLines, warnings } = await startContainer(entries)

  await follow()
  entries.push(2)
  await follow()

  expect(readLines()).toEqual(['1', '2'])
  expect(warnings).toEqual([expect.not.stringContaining('secret')])
})

test.each(['Error', '\0\0\0\0', '2026-12-2'])(
  'if the saved time is %j, copying resumes from when it was saved (C3)',
  async saved => {
    const { follow, readLines, timePath } = await startContainer([1, 2, 4, 5])
    writeFileSync(timePath, saved)
    utimesSync(timePath, START_SECONDS + 3, START_SECONDS + 3)

    await follow()

    expect(readLines()).toEqual(['4', '5'])
  },
)

test('a warning says so if Docker keeps refusing to send a log (C3)', async () => {
  const { follow, warnings } = await startContainer('refuses')
  await expect(follow()).rejects.toThrow('no log')
  await expect(follow()).rejects.toThrow('no log')
  expect(warnings).toEqual([expect.stringContaining('no log')])
})
