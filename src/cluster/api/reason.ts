/** The maximum length of an operator's reason. It must fit into an entry of the shared state. */
const REASON_CHARACTERS_MAX = 200

/**
 * Returns an error message if the reason that an operator gave for a command is invalid. Returns
 * undefined if the reason is valid or absent.
 */
export function findReasonProblem(reason: string | undefined): string | undefined {
  if (reason === undefined) return undefined
  if (reason !== '' && reason.length <= REASON_CHARACTERS_MAX && !/\p{C}/u.test(reason))
    return undefined
  return `a reason must be one line of 1 to ${REASON_CHARACTERS_MAX} characters, without control characters`
}
