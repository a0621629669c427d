import type { LabOptions } from './commands/completion.ts'

// Dynamic, because test/repository/architecture.test.ts allows no static imports of `lab/` in `src/`.
const demo = await import('../../lab/demo/options.ts')
const prove = await import('../../lab/prove/options.ts')
const sim = await import('../../lab/simulator/command/options.ts')

/** The options of the commands in `lab/`, for shell completion. */
export const LAB_OPTIONS: Readonly<Record<string, LabOptions>> = {
  demo: { help: demo.DEMO_HELP, options: demo.DEMO_OPTIONS, choices: [], takesFile: false },
  prove: {
    help: prove.HELP,
    options: prove.PROVE_OPTIONS,
    choices: [...prove.SCENARIOS, ...prove.WORDS],
    takesFile: false,
  },
  sim: { help: sim.HELP, options: sim.SIM_OPTIONS, choices: [...sim.STUDIES], takesFile: true },
}
