import * as z from 'zod'
import { boolean, type Infer, integer, number, text, texts } from './common.ts'
import { ROLES } from './constants.ts'

export const Role = z
  .enum(ROLES)
  .describe('The kind of a key. It decides which requests the key allows.')
export type Role = Infer<typeof Role>

export const KeyReport = z
  .object({
    id: text,
    kind: z.enum(['code', 'key']),
    role: Role,
    user: text,
    untilMs: number.optional().describe('Unix time. Absent: it lasts until it is revoked.'),
  })
  .describe('A key, or the code of a link, without its secret.')
export type KeyReport = Infer<typeof KeyReport>

export const NewKey = KeyReport.extend({
  secret: text.describe('The code for a link. For the roles `metrics` and `traefik`, the key itself.'),
  address: z.object({ ip: text, port: integer }).optional().describe('The address for plain HTTP.'),
  origin: text.optional().describe('For example `https://ops.example.org`.'),
  ip: text.describe('The address of this host in the cluster.'),
  isInContainer: boolean,
  problems: texts.describe('Sentences about what does not work.'),
}).describe('A new key or code. It has an `address`, an `origin`, or both.')
export type NewKey = Infer<typeof NewKey>

export const Login = z.object({
  key: text.describe('The secret for the header `Authorization: Bearer`.'),
  user: text,
  role: Role,
  untilMs: number.optional().describe('The Unix time at which the key expires.'),
})
export type Login = Infer<typeof Login>

export const KeyList = z.object({ keys: z.array(KeyReport) })
