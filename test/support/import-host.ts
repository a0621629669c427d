import type { ImportHost } from '../../src/operator/import/index.ts'

const GROUPS = new Map([
  ['root', 0],
  ['shop', 900],
  ['adm', 4],
])

/** Makes a host for an import. It has these files, and the users `root` and `shop`. */
export function hostWith(files: Readonly<Record<string, string>> = {}): ImportHost {
  return {
    name: 'web-1.example.org',
    readFile: path => files[path],
    listDirectory: path => {
      const inside = Object.keys(files).filter(file => file.startsWith(`${path}/`))
      return inside.length === 0 ? undefined : inside.map(file => file.slice(path.length + 1))
    },
    realPath: path => path,
    findAccount: user => {
      if (user === 'root' || user === '0') return { name: 'root', gid: 0, home: '/root' }
      return user === 'shop' || user === '900'
        ? { name: 'shop', gid: 900, home: '/home/shop' }
        : undefined
    },
    writersOf: path => (path.startsWith('/home/shop/') ? ['shop'] : []),
    findGroup: group => GROUPS.get(group),
  }
}
