/**
 * Returns a function that calls `compute` only once for each object. The result is kept as long as the
 * object lives. Nobody may change the object or the result.
 */
export function memoize<Key extends object, Value>(compute: (key: Key) => Value): (key: Key) => Value {
  const results = new WeakMap<Key, Value>()
  return key => {
    if (!results.has(key)) results.set(key, compute(key))
    return results.get(key) as Value
  }
}
