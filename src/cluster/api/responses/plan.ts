import * as z from 'zod'
import { boolean, type Infer, number, text, texts, Why } from './common.ts'

export const SettingReport = z
  .object({
    path: text.describe("The setting's path, for example `balancer.pools.web.timeouts.server`."),
    from: z
      .unknown()
      .optional()
      .describe(
        'The active value, with durations in milliseconds. Absent if the setting has its default value.',
      ),
    to: z
      .unknown()
      .optional()
      .describe(
        'The value in the configuration file. Absent if the setting returns to its default value.',
      ),
    where: text
      .optional()
      .describe('The file, line and column of the new value, such as `muster.yaml:12:3`.'),
  })
  .describe("A setting whose value in the agent's configuration file is not yet active.")
export type SettingReport = Infer<typeof SettingReport>

export const PlanReport = z
  .object({
    id: text.describe(
      'The ID of the plan. Pass it to `apply` to make the request fail if the plan is out of date. Empty if the host is not a load balancer.',
    ),
    method: z
      .enum(['nothing', 'runtime', 'reload', 'file'])
      .describe(
        "`runtime` means that HAProxy is updated through its socket, without a reload. `file` means that only HAProxy's configuration file is written.",
      ),
    reasons: texts.describe(
      'The reasons why HAProxy must be reloaded, or why only its configuration file is written.',
    ),
    commands: texts.describe("The commands that would be sent to HAProxy's socket, in order."),
    before: text.describe("HAProxy's configuration file before the change."),
    after: text,
    refusal: text
      .optional()
      .describe(
        "HAProxy's error message, with the file and line. Absent if HAProxy accepts the configuration in `after`.",
      ),
    warning: text
      .optional()
      .describe(
        "A problem with the configuration in `after` that HAProxy doesn't report, such as a setting that the template ignores.",
      ),
    settings: z.array(SettingReport),
    services: texts.describe("The changes to this host's services, with one sentence per change."),
    newInstances: texts.optional().describe('The names of the services that would get a new instance.'),
    restart: texts.describe('The changed settings that only take effect when the agent restarts.'),
  })
  .describe('The changes that `apply` would make.')
export type PlanReport = Infer<typeof PlanReport>

const serverState = z.object({ state: text, weight: number })

export const ReceiptReport = z
  .object({
    id: text,
    actor: text.describe(
      'Who requested the change, such as an operator, or `muster` for an automatic change.',
    ),
    method: z
      .enum(['runtime', 'reload', 'file'])
      .describe(
        '`file` means that only the configuration file was written, without commands or a reload.',
      ),
    reasons: texts.describe('The reasons why a reload was needed.'),
    commands: texts,
    tookMs: number,
    causes: z.array(
      z.object({
        what: text.describe('The kind of cause, for example `member-join`.'),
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
