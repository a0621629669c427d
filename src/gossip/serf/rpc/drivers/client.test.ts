import { createServer, type Socket } from 'node:net'
import { expect, onTestFinished, test } from 'vitest'
import { decodeMsgpack, encodeMsgpack, type MsgpackValue } from '../../../../base/codec/index.ts'
import { connectRpc, type RpcClient } from './client.ts'

type Answerer = (
  command: string,
  seq: number,
  send: (...values: MsgpackValue[]) => void,
  socket: Socket,
) => void

/**
 * Connects to a fake agent that responds to the handshake by itself, and passes all other commands to
 * `answer`.
 */
async function connectTo(answer: Answerer): Promise<RpcClient> {
  const server = createServer(socket => {
    const send = (...values: MsgpackValue[]) =>
      void socket.write(Buffer.concat(values.map(v => encodeMsgpack(v, 'new'))))
    socket
      .on('error', () => {})
      .on('data', (chunk: Buffer) => {
        for (let at = 0; at < chunk.length;) {
          const { value, end } = decodeMsgpack(chunk, at)
          at = end
          if (!(value instanceof Map) || !value.has('Command')) continue
          const command = Buffer.from((value.get('Command') as { bytes: Uint8Array }).bytes).toString()
          const seq = Number(value.get('Seq'))
          if (command === 'handshake') send({ Error: '', Seq: seq })
          else answer(command, seq, send, socket)
        }
      })
  })
  await new Promise<void>(resolve => void server.listen(0, '127.0.0.1', resolve))
  const { port } = server.address() as { port: number }
  const client = await connectRpc({ ip: '127.0.0.1', port }, { timeoutMs: 5000 })
  onTestFinished(() => {
    client.close()
    server.close()
  })
  return client
}

const header = (seq: number, error = '') => ({ Error: error, Seq: seq })

test("a key command that fails on some nodes throws the agent's error with the error of each node (serf-rpc §4.13)", async () => {
  const client = await connectTo((_command, seq, send) => {
    const record = { Keys: null, Messages: { n2: 'No keyring' }, NumErr: 1, NumNodes: 2, NumResp: 2 }
    send(header(seq, '1/2 nodes reported failure'), record)
  })
  await expect(client.runKeyOperation('install', 'AAAA')).rejects.toMatchObject({
    message: '1/2 nodes reported failure',
    code: 'RPC_REFUSED',
    response: { keys: {}, messages: { n2: 'No keyring' }, nodes: 2, responses: 2, errors: 1 },
  })
})

test('a list of keys says how many nodes have each key', async () => {
  const client = await connectTo((_command, seq, send) =>
    send(header(seq), { Keys: { 'AA==': 300 }, Messages: {}, NumErr: 0, NumNodes: 300, NumResp: 300 }),
  )
  expect((await client.runKeyOperation('list')).keys).toEqual({ 'AA==': 300 })
})

test('a stream delivers events until it is aborted, and the connection stays open', async () => {
  const client = await connectTo((command, seq, send) => {
    send(header(seq))
    if (command === 'stream') send(header(seq), { Name: 'one' }, header(seq), { Name: 'two' })
  })
  const aborter = new AbortController()
  const names: string[] = []
  const stream = await client.subscribeToEvents('user', aborter.signal)
  for await (const { name } of stream) {
    if (names.push(name) === 2) aborter.abort()
  }
  expect(names).toEqual(['one', 'two'])
  await stream.stop()
  await client.leave()
})

test('a query ends at a record without a sender, and records after it are ignored (serf-rpc §4.11)', async () => {
  const client = await connectTo((command, seq, send) => {
    send(header(seq))
    if (command !== 'query') return
    const record = (Type: string, From: string) => [header(seq), { From, Payload: null, Type }] as const
    send(...record('ack', 'n1'), ...record('ack', ''), ...record('done', ''))
  })
  const from: string[] = []
  for await (const response of await client.query({ name: 'load' })) from.push(response.from)
  expect(from).toEqual(['n1'])
  await client.leave()
})

test('when the agent closes the connection, pending calls and open streams fail', async () => {
  const client = await connectTo((command, seq, send, socket) => {
    if (command === 'stream') send(header(seq))
    else socket.destroy()
  })
  const events = await client.subscribeToEvents()
  await expect(client.members({ name: '(' })).rejects.toThrow('the connection is closed')
  await expect(events[Symbol.asyncIterator]().next()).rejects.toMatchObject({ code: 'RPC_CLOSED' })
  await expect(client.leave()).rejects.toThrow('the connection is closed')
  await events.stop()
})

test('a response with an unexpected shape throws RpcProtocolError', async () => {
  const client = await connectTo((_command, seq, send) => send(header(seq), { Members: 7 }))
  await expect(client.members()).rejects.toMatchObject({ code: 'RPC_PROTOCOL' })
})
