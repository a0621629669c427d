/**
 * Implements the shared state: a replicated map for values that all hosts must agree on. It needs no
 * leader (decision 47).
 */
export { SavedState, SharedState } from './shared-state.ts'
export type { Table } from './table.ts'
