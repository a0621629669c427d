export const BLOCK_BYTES: number
export const BLOCK_MS: number
export function blockOf(id: string, index: number): Buffer
export function contentOf(id: string, blocks: number): Buffer
export function sendSlowly(
  id: string,
  blocks: number,
  send: (block: Buffer) => void,
  end?: () => void,
): () => void
