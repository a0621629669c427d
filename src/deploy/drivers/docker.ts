/** Uses Docker on the user's machine to parse Compose files and inspect images. */
import { realpathSync, writeFileSync } from 'node:fs'
import type { Docker, ImageConfig } from '../../application/index.ts'
import { messageOf, run, commandSucceeds, UsageError } from '../../base/tools/index.ts'
import { Session } from './session.ts'

const PULL_TIMEOUT_MS = 600_000

/**
 * Returns a `Docker` that parses Compose files and inspects images for the project in the given
 * directory.
 * @param say Called with progress messages.
 */
export function createDockerReader(projectDirectory: string, say: (line: string) => void): Docker {
  const cwd = realpathSync(projectDirectory)
  const images = new Map<string, ImageConfig | undefined>()
  return {
    async compose(files, envFile) {
      const names = files.map(({ name }) => name).join(' with ')
      if (!(await commandSucceeds(['docker', 'compose', 'version'])))
        throw new UsageError(
          `only Docker Compose 2 can read ${names}, and "docker compose" is not installed on your machine`,
        )
      // Pass the variables in a file instead of the environment. The repository chooses their names, so
      // a malicious repository could otherwise set a variable that makes the user's machine run
      // arbitrary code.
      using session = new Session()
      writeFileSync(`${session.directory}/env`, envFile ?? '')
      for (const { name, text } of files) writeFileSync(`${session.directory}/${name}`, text)
      const { PATH, HOME, DOCKER_CONFIG } = process.env
      const options = files.flatMap(({ name }) => ['--file', `${session.directory}/${name}`])
      const json = await run(
        [
          'docker',
          'compose',
          '--project-name',
          'app',
          '--project-directory',
          cwd,
          '--env-file',
          `${session.directory}/env`,
          ...options,
          'config',
          '--format',
          'json',
          ...(envFile === undefined ? ['--no-interpolate'] : []),
        ],
        {
          cwd,
          env: { PATH, HOME, DOCKER_CONFIG, PWD: cwd },
          failure: `Docker cannot read ${names}:`,
        },
      ).catch(failure => {
        throw new UsageError(messageOf(failure).replaceAll(`${session.directory}/`, ''))
      })
      return JSON.parse(json, (key, value: unknown) =>
        /^(context|source|file|path)$/.test(key) &&
        typeof value === 'string' &&
        `${value}/`.startsWith(`${cwd}/`)
          ? `.${value.slice(cwd.length)}`
          : value,
      )
    },
    async image(dockerfile) {
      if (!images.has(dockerfile)) images.set(dockerfile, await inspectImage(dockerfile, say))
      return images.get(dockerfile)
    },
  }
}

async function inspectImage(
  dockerfile: string,
  say: (line: string) => void,
): Promise<ImageConfig | undefined> {
  say('inspecting an image, which Docker may have to download first')
  try {
    const id = await run(['docker', 'build', '--quiet', '--network', 'none', '-'], {
      input: dockerfile,
      signal: AbortSignal.timeout(PULL_TIMEOUT_MS),
    })
    return JSON.parse(
      await run(['docker', 'image', 'inspect', '--format', '{{json .Config}}', id.trim()]),
    )
  } catch (failure) {
    say(
      `could not get the image's ports and volumes from Docker: ${messageOf(failure).trim().split('\n').at(-1)}`,
    )
    return undefined
  }
}
