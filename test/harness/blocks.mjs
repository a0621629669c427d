/**
 * Generates the content of long transfers, so that the client and the server can both compute it. This
 * file is JavaScript because transfer-app.mjs runs without a build step.
 */

export const BLOCK_BYTES = 8192
/** The pause between two blocks. */
export const BLOCK_MS = 100

/** Returns a block whose content is unique to the transfer and to the block's position in it. */
export function blockOf(id, index) {
  return Buffer.alloc(BLOCK_BYTES, `${id} ${index}\n`)
}

export function contentOf(id, blocks) {
  return Buffer.concat(Array.from({ length: blocks }, (_, index) => blockOf(id, index)))
}

/**
 * Calls `send` with one block every `BLOCK_MS`, and `end` after the last block.
 * @returns A function that stops sending.
 */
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
