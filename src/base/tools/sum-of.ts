/**
 * Returns the sum of a numeric field over all items, or the sum of a function's results for all items.
 */
export function sumOf<K extends string>(items: readonly Readonly<Record<K, number>>[], field: K): number
export function sumOf<T>(items: readonly T[], numberOf: (item: T) => number): number
export function sumOf<T>(items: readonly T[], by: keyof T | ((item: T) => number)): number {
  return items.reduce((sum, item) => sum + (typeof by === 'function' ? by(item) : Number(item[by])), 0)
}
