import * as z from 'zod'
import { boolean, type Infer, integer, number, text, texts } from './common.ts'
import { ROLES } from './constants.ts'

export const Role = z.enum(ROLES).describe("The key's role, which determines the requests it can make.")
export type Role = Infer<typeof Role>

export const KeyReport = z
  .object({
    id: text,
    kind: z.enum(['code', 'key']),
    role: Role,
    user: text,
    untilMs: number
      .optional()
      .describe(
        'When the key expires, as a Unix time in milliseconds. Absent if the key is valid until it is revoked.',
      ),
  })
  .describe('An API key or the code of a login link, without its secret.')
export type KeyReport = Infer<typeof KeyReport>

export const NewKey = KeyReport.extend({
  secret: text.describe(
    'The code for a login link or, for the roles `metrics` and `traefik`, the key itself.',
  ),
  address: z
    .object({ ip: text, port: integer })
    .optional()
    .describe('The address at which the API is served over plain HTTP.'),
  origin: text.optional().describe("The dashboard's origin, for example `https://ops.example.org`."),
  ip: text.describe('The address of this host in the cluster.'),
  isInContainer: boolean,
  problems: texts.describe("Descriptions of anything that doesn't work."),
}).describe('A new key or code. It has an `address`, an `origin`, or both.')
export type NewKey = Infer<typeof NewKey>

export const Login = z.object({
  key: text.describe('The secret to send in the `Authorization: Bearer` header.'),
  user: text,
  role: Role,
  untilMs: number.optional().describe('When the key expires, as a Unix time in milliseconds.'),
})
export type Login = Infer<typeof Login>

export const KeyList = z.object({ keys: z.array(KeyReport) })
