import { defineConfig } from 'vitest/config'
import { BaseSequencer, type TestSpecification } from 'vitest/node'

/**
 * The longest files start first, so that none of them runs alone at the end. Files that need much processor time alternate
 * with files that mostly wait: a test under load sends more requests the longer it takes.
 */
const FIRST = [
  'test/e2e/containers.test.ts',
  'test/e2e/why.test.ts',
  'test/e2e/lifecycle.test.ts',
  'test/interop/serf-cli.test.ts',
  'test/e2e/faults.test.ts',
  'src/haproxy/balancer.test.ts',
  'test/interop/better-than-serf.test.ts',
  'test/e2e/https.test.ts',
  'test/e2e/own-template.test.ts',
  'test/e2e/drain.test.ts',
  'test/interop/serf-command.test.ts',
  'test/e2e/upgrade.test.ts',
  'test/interop/key-grace.test.ts',
  'test/e2e/history.test.ts',
  'test/interop/serf-cli-muster.test.ts',
  'test/e2e/rolling.test.ts',
  'test/e2e/harm.test.ts',
  'src/acme/drivers/certificates.test.ts',
  'src/haproxy/apply/broken-apply.test.ts',
  'test/interop/ring-interop.test.ts',
  'test/interop/discovery.test.ts',
  'test/e2e/plan.test.ts',
  'test/interop/serf-interop.test.ts',
]

class LongestFirst extends BaseSequencer {
  override async sort(files: TestSpecification[]): Promise<TestSpecification[]> {
    const first = FIRST.flatMap(path => files.filter(({ moduleId }) => moduleId.endsWith(`/${path}`)))
    return [...first, ...(await super.sort(files.filter(file => !first.includes(file))))]
  }
}

export default defineConfig({
  test: {
    include: [
      'src/**/*.test.ts',
      'lab/**/*.test.ts',
      'test/**/*.test.ts',
      'examples/**/*.test.ts',
      'schema/**/*.test.ts',
    ],
    exclude: [
      ...(process.env['OLD_AGENT'] ? [] : ['test/slow/previous-version.test.ts']), // npm run test:upgrade
      ...(process.env['DEPLOYS'] ? [] : ['test/slow/deploys.test.ts']), // npm run test:deploys
      ...(process.env['LOGS'] ? [] : ['test/e2e/logs.test.ts']), // npm run test:logs
      ...(process.env['IMPORT'] ? [] : ['test/e2e/import/traffic.test.ts']), // npm run test:import
    ],
    tags: [
      {
        name: 'long',
        description:
          'A long run, mostly with a whole system. `npm run test:long` runs these, `npm test` does not.',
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
