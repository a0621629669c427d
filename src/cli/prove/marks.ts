import { mkdtempSync, rmSync } from 'node:fs'
import { connect, createServer, type Socket } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { messageOf } from '../../base/tools/index.ts'
import type { LoadGenerator } from '../../load/index.ts'

/** The maximum length of a line that the user's command may send to the socket. */
const LINE_BYTES_MAX = 512
const RESPONSE_MS_MAX = 5000
/**
 * If the temporary directory's path is longer than this, /tmp is used instead, because Unix socket
 * paths are limited to 108 bytes.
 */
const DIRECTORY_BYTES_MAX = 60

type MarkedLoad = Pick<LoadGenerator, 'beginAct' | 'recordKillStart' | 'recordKillEnd'>

/**
 * Opens the Unix socket on which the user's command tells `muster prove` when an act starts, and when a
 * kill begins and ends.
 */
export async function listenForMarks(
  load: MarkedLoad,
): Promise<AsyncDisposable & { readonly path: string }> {
  const directory = mkdtempSync(
    join(tmpdir().length > DIRECTORY_BYTES_MAX ? '/tmp' : tmpdir(), 'muster-prove-'),
  )
  const path = join(directory, 'socket')
  const open = new Set<Socket>()
  const server = createServer(socket => {
    open.add(socket.on('close', () => void open.delete(socket)))
    respondToLines(socket, line => applyMarkCommand(line, load))
  })
  await new Promise<void>((resolve, reject) => server.once('error', reject).listen(path, resolve))
  return {
    path,
    async [Symbol.asyncDispose]() {
      for (const socket of open) socket.destroy()
      await new Promise(resolve => server.close(resolve))
      rmSync(directory, { recursive: true, force: true })
    },
  }
}

function respondToLines(socket: Socket, responseTo: (line: string) => string): void {
  let text = ''
  socket.setEncoding('utf8')
  socket.on('error', () => socket.destroy())
  socket.on('data', (chunk: string) => {
    const lines = (text + chunk).split('\n')
    text = lines.pop() ?? ''
    for (const line of lines) socket.write(`${responseTo(line)}\n`)
    if (text.length > LINE_BYTES_MAX) socket.destroy()
  })
}

/**
 * Applies one line that was received on the socket, such as `mark NAME`.
 * @returns `ok`, or the reason why the line was rejected
 */
function applyMarkCommand(line: string, load: MarkedLoad): string {
  const [word = '', ...rest] = line.trim().split(/\s+/)
  const name = rest.join(' ')
  const server = name === '' ? undefined : name
  try {
    if (word === 'mark' && name !== '') load.beginAct(name)
    else if (word === 'kill-begins') load.recordKillStart(server)
    else if (word === 'kill-ends') load.recordKillEnd(server)
    else return `"${word}" is not one of "mark NAME", "kill-begins [SERVER]" or "kill-ends [SERVER]"`
    return 'ok'
  } catch (failure) {
    return messageOf(failure)
  }
}

/**
 * Sends a line to the socket of a running `muster prove`.
 * @throws if the line is rejected, or if there is no response
 */
export function sendToProveSocket(path: string, words: readonly string[]): Promise<void> {
  return new Promise((resolve, reject) => {
    const socket = connect(path, () => socket.write(`${words.join(' ').replaceAll('\n', ' ')}\n`))
    let response = ''
    socket.setTimeout(RESPONSE_MS_MAX, () =>
      socket.destroy(new Error('muster prove is not responding')),
    )
    socket.setEncoding('utf8')
    socket.on('error', reject)
    socket.on('close', () => reject(new Error('muster prove has already exited')))
    socket.on('data', (chunk: string) => {
      response += chunk
      if (!response.includes('\n')) return
      socket.destroy()
      if (response.trim() === 'ok') resolve()
      else reject(new Error(response.trim()))
    })
  })
}
