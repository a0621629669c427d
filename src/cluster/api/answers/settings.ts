import * as z from 'zod'
import { type Infer, text } from './common.ts'

export const BalancerSettingsAnswer = z.object({
  sections: z
    .record(text, z.unknown())
    .describe('`balancer`, `acme`, `dashboard` and `notify` of `muster.yaml`, without most defaults.'),
  template: text.optional().describe("The SHA-256 of the user's own template."),
})
export type BalancerSettingsAnswer = Infer<typeof BalancerSettingsAnswer>
