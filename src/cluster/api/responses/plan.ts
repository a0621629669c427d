import * as z from 'zod'
import { boolean, type Infer, number, text, texts, Why } from './common.ts'

export const SettingReport = z
  .object({
    path: text.describe('For example `balancer.pools.web.timeouts.server`.'),
    from: z
      .unknown()
      .optional()
      .describe('The active value. Absent: the default. Durations are in milliseconds.'),
    to: z.unknown().optional().describe('The value in the configuration file. Absent: the default.'),
    where: text.optional().describe('File, line and column of the new value: `muster.yaml:12:3`.'),
  })
  .describe("A setting whose value in the agent's configuration file is not yet active.")
export type SettingReport = Infer<typeof SettingReport>

export const PlanReport = z
  .object({
    id: text.describe(
      '`apply` with this id fails if the plan is out of date. Empty if there is no balancer.',
    ),
    method: z
      .enum(['nothing', 'runtime', 'reload', 'file'])
      .describe(
        "`runtime`: HAProxy gets commands, but is not reloaded. `file`: only HAProxy's configuration file is written.",
      ),
    reasons: texts.describe('Why HAProxy must be reloaded, or why only its file is written.'),
    commands: texts.describe("Commands for HAProxy's socket, in order."),
    before: text.describe("HAProxy's configuration file before the change."),
    after: text,
    refusal: text
      .optional()
      .describe(
        "HAProxy's error message with file and line. Absent if HAProxy accepts the file `after`.",
      ),
    warning: text
      .optional()
      .describe(
        'A problem in the file `after` that HAProxy does not report, such as a setting that the template ignores.',
      ),
    settings: z.array(SettingReport),
    services: texts.describe('Changes to the services of this host, one sentence for each.'),
    newInstances: texts.optional().describe('The names of the services that get a new instance.'),
    restart: texts.describe('Changed settings that need a restart of the agent.'),
  })
  .describe('The changes that `apply` would make.')
export type PlanReport = Infer<typeof PlanReport>

const serverState = z.object({ state: text, weight: number })

export const ReceiptReport = z
  .object({
    id: text,
    actor: text.describe('`muster`, or who requested the change, for example an operator.'),
    method: z
      .enum(['runtime', 'reload', 'file'])
      .describe('`file`: HAProxy got no commands and no reload.'),
    reasons: texts.describe('Why a reload was needed.'),
    commands: texts,
    tookMs: number,
    causes: z.array(
      z.object({
        what: text.describe('For example `member-join`.'),
        member: text.optional(),
        seenBy: text.optional(),
        configuration: text
          .optional()
          .describe('The changed setting, or the application that was deployed.'),
      }),
    ),
    changes: z.array(
      z.object({
        pool: text,
        server: text,
        address: text,
        before: serverState.nullable().describe('Null if the server was added.'),
        after: serverState.nullable().describe('Null if the server was removed.'),
        reason: text,
        why: Why.optional(),
      }),
    ),
  })
  .describe('A change that was applied to HAProxy.')
export type ReceiptReport = Infer<typeof ReceiptReport>

export const ApplyReport = z.object({
  plan: PlanReport,
  isApplied: boolean.describe('False for a dry run.'),
  receipt: ReceiptReport.optional().describe('Absent if HAProxy did not need to change.'),
})
export type ApplyReport = Infer<typeof ApplyReport>
