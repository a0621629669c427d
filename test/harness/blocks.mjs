/** The content of long transfers. Client and server can both compute it. It is JavaScript because transfer-app.mjs runs without a build. */

export const BLOCK_BYTES = 8192
/** The pause between two blocks. */
export const BLOCK_MS = 100

/** Differs for each transfer and each place in it. */
export function blockOf(id, index) {
  return Buffer.alloc(BLOCK_BYTES, `${id} ${index}\n`)
}

export function contentOf(id, blocks) {
  return Buffer.concat(Array.from({ length: blocks }, (_, index) => blockOf(id, index)))
}

/** Calls `send` for one block after the other, and `end` after the last. @returns a function that stops it */
export function sendSlowly(id, blocks, send, end = () => {}) {
  let index = 0
  const timer = setInterval(() => {
    send(blockOf(id, index++))
    if (index < blocks) return
    clearInterval(timer)
    end()
  }, BLOCK_MS)
  return () => clearInterval(timer)
}
