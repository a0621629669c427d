import { afterAll, afterEach, beforeAll } from 'vitest'
import { TestEngine } from '../../harness/docker-engine.ts'

/** The engine for all tests with containers. Each one begins without containers. */
export let docker: TestEngine

beforeAll(async () => {
  docker = await TestEngine.start()
})
afterEach(() => docker.removeContainers())
afterAll(async () => {
  await docker[Symbol.asyncDispose]()
})
