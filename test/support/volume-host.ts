/** An application's volumes in a temporary directory, for tests that run as root and without Docker. */
import { execFileSync } from 'node:child_process'
import { once } from 'node:events'
import {
  chownSync,
  lstatSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  readlinkSync,
  writeFileSync,
} from 'node:fs'
import { createServer } from 'node:http'
import { dirname } from 'node:path'
import { onTestFinished } from 'vitest'
import { Volumes } from '../../src/host/volumes/index.ts'
import { folderWith } from './folder-with.ts'

export const USER = 'nobody'
export const USER_ID = 65_534

/** Maps each path to a file's contents, to `-> TARGET` for a symlink, or to `directory`. */
export type Tree = Record<string, string>

/**
 * Returns a fresh `Volumes`, as an agent would have after a restart. `DATA_DIR` is `directory/data`.
 */
export function volumesIn(directory: string, dockerSocket = ''): Volumes {
  return new Volumes({ application: 'wiki', directory, user: USER, dockerSocket })
}

/** Writes files that belong to the application's user. */
export function writeFiles(directory: string, files: Readonly<Record<string, string>>): void {
  for (const [path, text] of Object.entries(files)) {
    mkdirSync(dirname(`${directory}/${path}`), { recursive: true })
    writeFileSync(`${directory}/${path}`, text)
  }
  for (const path of ['.', ...Object.keys(readTree(directory))])
    chownSync(`${directory}/${path}`, USER_ID, USER_ID)
}

/** Reads everything below a directory. Contents are Latin-1, so equal text means equal bytes. */
export function readTree(directory: string, prefix = ''): Tree {
  const tree: Tree = {}
  for (const name of readdirSync(directory)) {
    const path = `${directory}/${name}`
    const stats = lstatSync(path)
    if (stats.isFile()) tree[prefix + name] = readFileSync(path, 'latin1')
    else if (stats.isSymbolicLink()) tree[prefix + name] = `-> ${readlinkSync(path)}`
    else if (!stats.isDirectory()) tree[prefix + name] = 'special file'
    else Object.assign(tree, { [prefix + name]: 'directory' }, readTree(path, `${prefix}${name}/`))
  }
  return tree
}

/** Returns a function that runs a shell script in a directory, as root. */
export function shellIn(cwd: string): (script: string) => string {
  return script => execFileSync('bash', ['--norc', '-ec', script], { cwd, encoding: 'utf8' }).trim()
}

/**
 * Starts a fake Docker daemon that has no containers, which is enough for testing bind mounts.
 * @returns The path of its socket.
 */
export async function startIdleDocker(): Promise<string> {
  const socket = `${folderWith({})}/docker.sock`
  const version = JSON.stringify({ ApiVersion: '1.47', MinAPIVersion: '1.24', Version: '27.0.0' })
  const server = createServer(({ url }, response) => response.end(url === '/version' ? version : '[]'))
  await once(server.listen(socket), 'listening')
  onTestFinished(() => server.close().closeAllConnections())
  return socket
}

/**
 * An entry in a tar archive. `type` is the header's type flag: 0 for a file, 1 for a hard link, 2 for a
 * symlink, 3 for a device, 5 for a directory, and 6 for a FIFO.
 */
export interface TarEntry {
  readonly name: string
  readonly type?: number
  readonly link?: string
  readonly text?: string
  readonly mode?: number
}

/** Builds a ustar archive, even one that `tar` would refuse to create. */
export function buildTar(entries: readonly TarEntry[]): Buffer {
  const blocks = entries.flatMap(({ name, type = 0, link = '', text = '', mode = 0o755 }) => {
    const header = Buffer.alloc(512)
    const numbers = { 100: mode, 108: 0, 116: 0, 124: text.length, 136: 0, 329: 1, 337: 3 }
    for (const [offset, value] of Object.entries(numbers))
      header.write(value.toString(8).padStart(7, '0'), Number(offset))
    header.write(name)
    header.write(`        ${type}${link}`, 148)
    header.write('ustar\x0000', 257)
    const checksum = header.reduce((sum, byte) => sum + byte)
    header.write(`${checksum.toString(8).padStart(6, '0')}\0`, 148)
    return [header, Buffer.from(text), Buffer.alloc(-text.length & 511)]
  })
  return Buffer.concat([...blocks, Buffer.alloc(1_024)])
}

export async function* chunksOf(...chunks: readonly Buffer[]): AsyncGenerator<Buffer> {
  yield* chunks
}
