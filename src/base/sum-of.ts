/** Adds up one field of all items. */
export function sumOf<K extends string>(
  items: readonly Readonly<Record<K, number>>[],
  field: K,
): number {
  return items.reduce((sum, item) => sum + item[field], 0)
}
