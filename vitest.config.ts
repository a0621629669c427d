import { defineConfig } from 'vitest/config'
import { BaseSequencer, type TestSpecification } from 'vitest/node'
import { networkPool } from './scripts/network-pool.ts'

/**
 * The slowest test files, which start first so that none of them is left running alone at the end.
 * CPU-intensive files alternate with files that mostly wait, because a test that generates load sends
 * more requests the longer it runs.
 */
const FIRST = [
  'test/main/deploy.test.ts',
  'test/main/servers.test.ts',
  'test/e2e/docker/containers.test.ts',
  'test/e2e/releases/first-deploy.test.ts',
  'test/e2e/alerts/why.test.ts',
  'test/e2e/releases/application-commands.test.ts',
  'src/balancer/haproxy/balancer.test.ts',
  'test/e2e/alerts/status.test.ts',
  'src/balancer/haproxy/apply/broken-apply.test.ts',
  'test/e2e/cluster/faults.test.ts',
  'src/balancer/haproxy/apply/apply.test.ts',
  'test/e2e/agent/lifecycle.test.ts',
  'src/balancer/haproxy/drivers/request-queue.test.ts',
  'src/balancer/acme/drivers/certificates.test.ts',
  'test/e2e/https/https.test.ts',
  'src/host/supervisor/drivers/supervisor.test.ts',
  'test/e2e/services/memory-limit.test.ts',
  'src/balancer/haproxy/retries.test.ts',
  'test/interop/serf-interop.test.ts',
  'src/balancer/pool/outliers.test.ts',
  'test/interop/cluster-interop.test.ts',
  'test/fuzz/fuzz.test.ts',
]

class LongestFirst extends BaseSequencer {
  override async sort(files: TestSpecification[]): Promise<TestSpecification[]> {
    const first = FIRST.flatMap(path => files.filter(({ moduleId }) => moduleId.endsWith(`/${path}`)))
    return [...first, ...(await super.sort(files.filter(file => !first.includes(file))))]
  }
}

/** `scripts/suites.mjs` chooses the tests of each suite by their directory and their tags. */
export default defineConfig({
  test: {
    include: ['{src,bench,examples,schema,test}/**/*.test.ts'],
    tags: [
      { name: 'system', description: 'A test beside the code that runs in `npm run test:system`.' },
      { name: 'slow', description: 'Runs in `npm run test:slow`.', timeout: 900_000 },
      ...['root', 'haproxy', 'serf', 'restic'].map(name => ({
        name,
        description: `Without ${name}, \`npm test\` leaves this test out.`,
      })),
    ],
    setupFiles: ['test/support/seed.ts'],
    isolate: false,
    pool: networkPool,
    sequence: { sequencer: LongestFirst },
    maxWorkers: 3, // many tests mostly wait, so two workers leave a core idle a third of the time
    maxConcurrency: 4, // concurrent tests mostly wait, and each has its own cluster
    testTimeout: 600_000, // for tests with dozens of deploys; each wait in a test has its own, shorter limit
    hookTimeout: 300_000,
  },
})
