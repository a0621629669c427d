/** scaling: says how many replicas the traffic needs, or an operator wants. */
export { Overrides, scaledNamesIn } from './overrides.ts'
