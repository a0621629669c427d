const LABEL_BYTES_MAX = 63 // the limit of DNS for each part between dots
/**
 * The maximum length of a cluster's name. A DNS name has at most 255 bytes. It must hold both the
 * cluster's name and up to 100 bytes of the node's name.
 */
const CLUSTER_BYTES_MAX = 120

/** Returns the DNS name of the service that all agents of a cluster offer. */
export function serviceName(cluster: string): string {
  return `_serf_${cluster}._tcp.local`
}

/** True if `text` can be the name of a cluster, which becomes a part of a DNS name. */
export function isClusterName(text: string): boolean {
  const hasValidLength = text !== '' && Buffer.byteLength(text) <= CLUSTER_BYTES_MAX
  const hasControlCharacter = /\p{Cc}/u.test(text)
  return hasValidLength && !hasControlCharacter && `_serf_${text}`.split('.').every(isLabel)
}

/** True if `text` can be a label: one of the parts that dots separate in a DNS name. */
export function isLabel(text: string): boolean {
  return text !== '' && Buffer.byteLength(text) <= LABEL_BYTES_MAX
}
