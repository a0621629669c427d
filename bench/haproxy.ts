/** Sends commands to HAProxy's sockets, and reads from them which servers get requests. */
import { connect, isIP } from 'node:net'

/** The value of `srv_op_state` in `show servers state` for a server that is up. */
const OP_UP = '2'
/**
 * The bit of `srv_admin_state` that says that the configuration file marked the server as `disabled`.
 * It stays set even after the server is enabled.
 */
const WAS_DISABLED = 0x04

/**
 * Sends a command to HAProxy's admin socket or master socket.
 * @returns the response, or an empty string if nothing is listening
 */
export function command(socket: string, text: string): Promise<string> {
  return new Promise(done => {
    let response = ''
    const connection = connect(socket, () => connection.end(`${text}\n`))
    connection.on('data', (chunk: Buffer) => (response += chunk.toString()))
    connection.once('error', () => done(response))
    connection.once('close', () => done(response))
  })
}

/**
 * Returns the addresses of the servers in rotation, which are up and neither drained nor in
 * maintenance. Returns undefined if HAProxy doesn't respond.
 */
export async function serving(adminSocket: string): Promise<ReadonlySet<string> | undefined> {
  const lines = (await command(adminSocket, 'show servers state')).split('\n')
  const rows = lines.filter(line => /^\d+ /.test(line)).map(line => line.split(' '))
  // Muster's template also defines a server on a Unix socket, which is not a web server.
  const up = rows.filter(
    ([, , , , address = '', state, admin]) =>
      isIP(address) !== 0 && state === OP_UP && (Number(admin) & ~WAS_DISABLED) === 0,
  )
  return lines.length < 2 ? undefined : new Set(up.map(row => row[4] ?? ''))
}
