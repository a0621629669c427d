import { createHash } from 'node:crypto'
import { readFileSync, writeFileSync } from 'node:fs'
import { expect } from 'vitest'
import {
  type Docker,
  DraftConfig,
  proposeApplication,
  type Question,
  readApplication,
  withSecrets,
} from '../../src/application/index.ts'
import { systemRandom } from '../../src/base/tools/index.ts'
import { createDockerReader, openProject } from '../../src/deploy/index.ts'
import { folderWith } from './folder-with.ts'

export const SITE = {
  name: 'shop',
  hosts: ['a', 'b'],
  domain: 'shop.example.org',
  hostname: 'shop.example.org',
  origin: 'https://shop.example.org',
}
/**
 * Each line of this file holds the hash of an input, and the output of Compose 2.40.1 for that input.
 * With RECORD=1, missing lines are recorded by running `docker compose`.
 */
const RECORDED = `${import.meta.dirname}/compose-outputs.txt`

/**
 * Returns the `muster.yaml` that Muster proposes for a repository, and checks that a deploy accepts it.
 * @param answers Maps part of a question's text to the answer. Other questions get their default
 *   answer. Omit this parameter to simulate running without a terminal.
 */
export async function offerFor(
  files: Parameters<typeof folderWith>[0],
  answers?: Record<string, string>,
  client: Partial<DraftConfig['client']> = {},
  site: DraftConfig['site'] = SITE,
) {
  const folder = folderWith(files)
  const project = openProject(folder)
  const ask = async ({ text, default: likely, check }: Question) => {
    const answer = Object.entries(answers ?? {}).find(([part]) => text.includes(part))?.[1] ?? likely
    expect(check?.(answer)).toBeUndefined()
    return answer
  }
  const draft = new DraftConfig(site, {
    ask: answers && ask,
    asksAll: false,
    docker: recordedDocker(folder, files),
    files: project,
    isTracked: path => project.has(path),
    saved: [],
    exported: [],
    nodeMajor: '20',
    random: systemRandom,
    ...client,
  })
  await proposeApplication(project, draft)
  const { services, secrets } = draft
  const text = draft.text()
  expect(
    withSecrets(readApplication([{ path: 'muster.yaml', text }], secrets), secrets, () => '').unset,
  ).toEqual([])
  for (const secret of Object.values(secrets)) expect(text).not.toContain(secret)
  return {
    text,
    open: [...draft.open].join('\n'),
    secrets,
    services,
    web: services['web'],
    files: draft.files,
  }
}

/** Returns a fake Docker that replays Compose's output. It has no daemon, so it knows no images. */
function recordedDocker(folder: string, files: object): Docker {
  return {
    image: async () => undefined,
    async compose(...input) {
      const hash = createHash('sha256')
        .update(JSON.stringify([files, input]))
        .digest('hex')
        .slice(0, 12)
      const line = readFileSync(RECORDED, 'utf8')
        .split('\n')
        .find(each => each.startsWith(hash))
      if (line !== undefined) return JSON.parse(line.slice(hash.length))
      expect.soft(process.env['RECORD'], 'this input of Compose is not recorded').toBeDefined()
      const output = await createDockerReader(folder, () => undefined).compose(...input)
      if (process.env['RECORD'])
        writeFileSync(RECORDED, `${hash} ${JSON.stringify(output)}\n`, { flag: 'a' })
      return output
    },
  }
}
