import { defineConfig } from 'vitest/config'
import { BaseSequencer, type TestSpecification } from 'vitest/node'

/**
 * The longest files start first, so that none of them runs alone at the end. Files that need much processor time alternate
 * with files that mostly wait: a test under load sends more requests the longer it takes.
 */
const FIRST = [
  'test/containers.test.ts',
  'test/why.test.ts',
  'test/lifecycle.test.ts',
  'test/serf-cli.test.ts',
  'test/faults.test.ts',
  'src/haproxy/balancer.test.ts',
  'test/better-than-serf.test.ts',
  'test/https.test.ts',
  'test/own-template.test.ts',
  'test/drain.test.ts',
  'test/serf-command.test.ts',
  'test/upgrade.test.ts',
  'test/key-grace.test.ts',
  'test/history.test.ts',
  'test/serf-cli-muster.test.ts',
  'test/rolling.test.ts',
  'test/harm.test.ts',
  'src/acme/drivers/certificates.test.ts',
  'src/haproxy/apply/broken-apply.test.ts',
  'test/ring-interop.test.ts',
  'test/discovery.test.ts',
  'test/plan.test.ts',
  'test/serf-interop.test.ts',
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
      ...(process.env['OLD_AGENT'] ? [] : ['test/previous-version.test.ts']), // npm run test:upgrade
      ...(process.env['DEPLOYS'] ? [] : ['test/deploys.test.ts']), // npm run test:deploys
      ...(process.env['LOGS'] ? [] : ['test/logs.test.ts']), // npm run test:logs
      ...(process.env['IMPORT'] ? [] : ['test/import/traffic.test.ts']), // npm run test:import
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
