/** state: the one replicated map. It holds what all hosts must agree on, without a leader (decision 47). */
export { SavedState, SharedState } from './shared-state.ts'
export type { Table } from './table.ts'
