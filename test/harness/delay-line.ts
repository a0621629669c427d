/**
 * A program that joins two TAP interfaces like a long cable: `delay-line.ts A B ONE_WAY_MS`. It stands in
 * for `tc netem`, which not every kernel has. Unlike a TCP relay, it also delays handshakes.
 */
import { dlopen } from 'node:ffi'
import { open } from 'node:fs/promises'
import { writeSync } from 'node:fs'

/** From `linux/if_tun.h`. */
const TUNSETIFF = 0x400454can
const IFF_TAP_WITHOUT_HEADER = 0x1002
const { ioctl } = dlopen('libc.so.6', {
  ioctl: { arguments: ['i32', 'u64', 'buffer'], return: 'i32' },
}).functions

async function attach(name: string) {
  const file = await open('/dev/net/tun', 'r+')
  const request = Buffer.alloc(40)
  request.write(name)
  request.writeUInt16LE(IFF_TAP_WITHOUT_HEADER, 16)
  if (ioctl(file.fd, TUNSETIFF, request) !== 0) throw new Error(`cannot attach to ${name}`)
  return file
}

const [first = '', second = '', delayMs] = process.argv.slice(2)
const [a, b] = [await attach(first), await attach(second)]

async function carry(from: typeof a, to: typeof a): Promise<never> {
  for (;;) {
    const { buffer, bytesRead } = await from.read(Buffer.allocUnsafe(2_048), 0, 2_048, null)
    setTimeout(() => writeSync(to.fd, buffer, 0, bytesRead), Number(delayMs))
  }
}

await Promise.all([carry(a, b), carry(b, a)])
