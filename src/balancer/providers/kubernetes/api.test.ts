import { once } from 'node:events'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, onTestFinished, test } from 'vitest'
import * as z from 'zod'
import { systemClock } from '../../../base/tools/index.ts'
import { KubernetesApi } from './api.ts'

test.each([
  ['system:serviceaccount:prod:muster', 'system:serviceaccount:prod:muster'],
  ['muster', '***'],
])(
  'when the token is "muster", a permission error for %s shows the user as %s',
  async (user, shown) => {
    const message = `services is forbidden: User "${user}" cannot list resource "services"`
    await using server = createServer((_, response) =>
      response.writeHead(403).end(JSON.stringify({ message })),
    )
    await once(server.listen(0, '127.0.0.1'), 'listening')
    const home = mkdtempSync(join(tmpdir(), 'kubernetes-'))
    onTestFinished(() => rmSync(home, { recursive: true }))
    const token_file = join(home, 'token')
    writeFileSync(token_file, 'muster')
    const address = [`http://127.0.0.1:${(server.address() as AddressInfo).port}`]
    const access = {
      settings: { kubernetes: { address, token_file } },
      env: { HOME: home },
      dockerSocket: '',
    }
    const api = new KubernetesApi(systemClock, access, 'default')
    await expect(api.list('services', {}, z.unknown(), new AbortController().signal)).rejects.toThrow(
      `${shown} needs permission to list services in namespace default`,
    )
  },
)
