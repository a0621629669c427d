import type { ImportHost } from '../../src/operator/import/index.ts'

/** Returns a fake host to import from. It has these files, and the users `root` and `shop`. */
export function hostWith(files: Readonly<Record<string, string>> = {}): ImportHost {
  return {
    name: 'web-1.example.org',
    readFile: path => files[path],
    listDirectory: path => {
      const inside = Object.keys(files).filter(file => file.startsWith(`${path}/`))
      return inside.length === 0 ? undefined : inside.map(file => file.slice(path.length + 1))
    },
    findAccount: user => {
      if (user === 'root' || user === '0') return { name: 'root', home: '/root' }
      return user === 'shop' || user === '900' ? { name: 'shop', home: '/home/shop' } : undefined
    },
    listWriters: path => (path.startsWith('/home/shop/') ? ['shop'] : []),
  }
}
