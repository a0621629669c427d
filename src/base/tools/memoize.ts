/**
 * Returns a function that calls `compute` only once for each key object, and caches the result for as
 * long as the object lives. Callers must not modify the object or the result.
 */
export function memoize<Key extends object, Value>(compute: (key: Key) => Value): (key: Key) => Value {
  const results = new WeakMap<Key, Value>()
  return key => {
    if (!results.has(key)) results.set(key, compute(key))
    return results.get(key) as Value
  }
}
