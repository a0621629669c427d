import { afterAll, afterEach, beforeAll } from 'vitest'
import { TestEngine } from '../../harness/docker-engine.ts'

/** The Docker daemon that the container tests share. Each test starts without any containers. */
export let docker: TestEngine

beforeAll(async () => {
  docker = await TestEngine.start()
})
afterEach(() => docker.removeContainers())
afterAll(async () => {
  await docker[Symbol.asyncDispose]()
})
