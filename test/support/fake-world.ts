import type { HostAccess } from '../../src/config/index.ts'

/**
 * Returns a fake host that has only the given files, keyed by path, and one network interface, `eth0`.
 */
export function fakeWorld(files: Readonly<Record<string, string>>, workingDirectory = '/'): HostAccess {
  const readText = (path: string) => {
    const text = files[path]
    if (text === undefined) throw new Error('ENOENT: no such file or directory')
    return text
  }
  return {
    readText,
    readEnvFile: readText,
    writerOf: () => undefined,
    listFiles: folder =>
      Object.keys(files)
        .filter(path => path.startsWith(`${folder}/`))
        .map(path => path.slice(folder.length + 1)),
    scanSubdirectories() {
      throw new Error('ENOENT: no such file or directory')
    },
    exists: path => Object.hasOwn(files, path),
    isFile: path => Object.hasOwn(files, path),
    ownAddressesText: () => 'none',
    hostName: () => 'host-1',
    listInterfaceAddresses: name => (name === 'eth0' ? ['fe80::1', '10.0.0.9', '10.0.0.1'] : undefined),
    ipOf: hostName => (hostName === 'web7.internal' ? '10.0.0.7' : undefined),
    workingDirectory: () => workingDirectory,
  }
}
