import { expect, test } from 'vitest'
import { readApplication } from '../../application/index.ts'
import { suggestDataSettings } from './declared-paths.ts'

test('two directories with similar names get separate volumes', () => {
  const text = 'name: shop\nhosts: [a]\nservices: { web: { image: shop } }'
  const { services } = readApplication([{ path: 'muster.yaml', text }], {})
  const paths = ['/app/data', '/app/.data'].map(path => ({
    path,
    example: `${path}/a`,
    kind: 'folder' as const,
  }))
  expect(suggestDataSettings(services, [], 'web', paths)?.keep).toEqual([
    'web-app-data:/app/data',
    'web-app-data-2:/app/.data',
  ])
})
