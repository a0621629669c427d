import { defineConfig } from 'vitest/config'
import { BaseSequencer, type TestSpecification } from 'vitest/node'

/**
 * The longest files start first, so that none of them runs alone at the end. Files that need much CPU time alternate
 * with files that mostly wait: a test under load sends more requests the longer it takes.
 */
const FIRST = [
  'test/e2e/containers.test.ts',
  'test/e2e/deploy.test.ts',
  'test/e2e/why.test.ts',
  'test/e2e/application-commands.test.ts',
  'src/balancer/haproxy/balancer.test.ts',
  'test/e2e/status.test.ts',
  'src/balancer/haproxy/apply/broken-apply.test.ts',
  'test/e2e/faults.test.ts',
  'src/balancer/haproxy/apply/apply.test.ts',
  'test/e2e/lifecycle.test.ts',
  'src/balancer/haproxy/drivers/request-queue.test.ts',
  'src/balancer/acme/drivers/certificates.test.ts',
  'test/e2e/https.test.ts',
  'src/host/supervisor/drivers/supervisor.test.ts',
  'test/e2e/memory-limit.test.ts',
  'src/balancer/haproxy/retries.test.ts',
  'test/interop/serf-interop.test.ts',
  'src/balancer/pool/outliers.test.ts',
  'test/interop/cluster-interop.test.ts',
  'lab/fuzz/fuzz.test.ts',
]

class LongestFirst extends BaseSequencer {
  override async sort(files: TestSpecification[]): Promise<TestSpecification[]> {
    const first = FIRST.flatMap(path => files.filter(({ moduleId }) => moduleId.endsWith(`/${path}`)))
    return [...first, ...(await super.sort(files.filter(file => !first.includes(file))))]
  }
}

const project = (name: string, ...folders: string[]) => ({
  extends: true as const,
  test: { name, include: folders.map(folder => `${folder}/**/*.test.ts`) },
})

/** A project says where a test lives, and a tag says what it costs. `scripts/test.mjs` chooses by both. */
export default defineConfig({
  test: {
    projects: [
      project('modules', 'src', 'lab', 'examples', 'schema', 'test/repository'),
      project('e2e', 'test/e2e', 'test/interop'),
      project('dashboard', 'test/dashboard'),
      project('slow', 'test/slow'),
    ],
    tags: [
      {
        name: 'system',
        description:
          'A test of a module that needs root, or a system package other than HAProxy. `npm run test:unit` leaves it out.',
      },
      { name: 'long', description: 'Runs in `npm run test:slow`, and not in `npm test`.' },
      {
        name: 'endurance',
        description: 'A long test that repeats a quick one for minutes. It also has the tag `long`.',
        timeout: 1_800_000,
      },
    ],
    isolate: false,
    pool: 'forks',
    sequence: { sequencer: LongestFirst },
    maxWorkers: 3, // many tests mostly wait; with two, a core is idle for a third of the time
    maxConcurrency: 4, // tests that mostly wait, each with a tier of its own
    testTimeout: 300_000, // only a broken program takes so long, also on a busy machine
    hookTimeout: 300_000,
  },
})
