import { option } from './command-spec.ts'

export const DIFF_OPTION = option('--diff', "also show how HAProxy's file changes, like diff -u")
