import type { PlanTextOptions } from '../output/plan-text.ts'
import type { ApiOptions } from './api-options.ts'
import { option } from './command-spec.ts'
import { userName } from './user-name.ts'

export const DIFF_OPTION = option('--diff', "also show how HAProxy's file changes, like diff -u")

/** The options that `apply` and `rollback` share. */
export interface ChangeOptions extends ApiOptions, PlanTextOptions {
  readonly dryRun?: boolean
}

/** Returns the parameters that each request for a change has. */
export function queryOf({ dryRun }: ChangeOptions) {
  return { user: userName(), 'dry-run': dryRun }
}
