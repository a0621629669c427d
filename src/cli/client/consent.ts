/**
 * Asks the operator whether to go ahead with changes that a deploy has refused to make. Such a refusal
 * has a token, which is the string that the operator would otherwise pass to `--accept` to override it
 * (docs/decisions/0080).
 */
import { isMap } from 'yaml'
import { findBaseFile, readYamlDocument, writeYamlDocument } from '../options/application-files.ts'
import { type ApplicationSpec } from '../../application/index.ts'
import { choiceText, type Refusal } from '../../deploy/index.ts'
import { askForConfirmation } from '../output/confirmation.ts'
import { ask, hasTerminal } from '../output/ask.ts'
import { printMessage } from '../output/output.ts'

const STOP = 'stop'

/**
 * Returns the tokens of the refusals that `--yes` overrides. That flag only confirms replacing a
 * volume's contents, which is the purpose of a restore or an import.
 */
export function findConsentImpliedByYes(refusals: readonly Refusal[]): string[] {
  return refusals.flatMap(refusal => (refusal.code === 'volume-replaced' ? refusal.token : []))
}

/**
 * Returns true if a terminal is available, and the operator can resolve every one of these refusals by
 * answering a prompt.
 */
export function canResolveByPrompting(refusals: readonly Refusal[]): boolean {
  return (
    hasTerminal() &&
    refusals.length > 0 &&
    refusals.every(refusal => 'token' in refusal || 'choices' in refusal)
  )
}

/**
 * Prints each refusal with `show`, and asks the operator how to proceed. Some answers modify
 * `muster.yaml`.
 * @returns the `--accept` tokens of the actions that the operator agreed to, or undefined if the
 *   operator chooses to stop
 */
export async function askForConsent(
  refusals: readonly Refusal[],
  application: ApplicationSpec,
  show: (refusal: Refusal) => void,
): Promise<string[] | undefined> {
  const tokens: string[] = []
  // A refusal with `choices` lets the operator either pick a snapshot or continue without the data, and
  // its `token` stands for the second option. Collect these tokens, so that the operator isn't asked
  // again about another refusal that has the same token.
  const offered = refusals.flatMap(refusal =>
    'choices' in refusal && 'token' in refusal ? refusal.token : [],
  )
  for (const refusal of refusals) {
    const token = 'token' in refusal ? refusal.token : undefined
    if (!('choices' in refusal) && [...tokens, ...offered].includes(token ?? '')) continue
    show(refusal)
    const answer = await askAboutRefusal(refusal, token, application)
    if (answer === STOP) return undefined
    if (answer !== undefined) tokens.push(answer)
  }
  return tokens
}

/**
 * Offers to pin the services to `host` by adding a `hosts` setting to `muster.yaml`.
 * @returns true if the file was updated
 */
export async function offerToPinHosts(
  services: readonly string[],
  host: string,
  application: ApplicationSpec,
): Promise<boolean> {
  const paths = services.map(service => ['services', service, 'hosts'])
  return await offerFileEdit(`hosts: [${host}] for ${services.join(', ')}`, paths, [host], application)
}

/**
 * Prompts the operator about one refusal.
 * @returns the accepted token, `STOP`, or undefined if an edit to `muster.yaml` removed the cause
 */
async function askAboutRefusal(
  refusal: Refusal,
  token: string | undefined,
  application: ApplicationSpec,
): Promise<string | undefined> {
  if ('choices' in refusal) {
    const labels = refusal.choices.map(choice => [`=${choice.token}`, choiceText(choice)])
    const others = {
      ...(token && { [`=${token}`]: 'Start WITHOUT that data' }),
      [STOP]: 'Stop, and change nothing',
    }
    const answer = await ask({
      text: 'How should Muster continue?',
      choices: { ...Object.fromEntries(labels), ...others },
      default: STOP,
    })
    // The prefix keeps the choices in order, because JavaScript sorts numeric keys first.
    return answer.replace(/^=/, '')
  }
  if (
    refusal.code === 'volume-moves' &&
    (await offerToPinHosts(refusal.services, refusal.on, application))
  )
    return undefined
  if (
    refusal.code === 'backup-host-changes' &&
    (await offerFileEdit(
      `backup.host: ${refusal.from}`,
      [['backup', 'host']],
      refusal.from,
      application,
    ))
  )
    return undefined
  if (
    refusal.code === 'balancers-change' &&
    (await offerFileEdit(
      `balancers: [${refusal.from.join(', ')}]`,
      [['balancers']],
      refusal.from,
      application,
    ))
  )
    return undefined
  return token !== undefined && (await askForConfirmation('Do you accept that?')) ? token : STOP
}

/**
 * Offers to set each of `paths` to `value` in `muster.yaml`, and returns true if the file was updated.
 */
async function offerFileEdit(
  description: string,
  paths: readonly string[][],
  value: unknown,
  { secondFile }: ApplicationSpec,
): Promise<boolean> {
  const file = secondFile ?? findBaseFile()
  const document = readYamlDocument(file)
  const isPlain = (path: string[]) =>
    path.length === 1 || !document.hasIn(path.slice(0, -1)) || isMap(document.getIn(path.slice(0, -1)))
  if (
    !hasTerminal() ||
    !paths.every(isPlain) ||
    !(await askForConfirmation(`Write ${description} into ${file}?`))
  )
    return false
  for (const path of paths) document.setIn(path, document.createNode(value, { flow: true }))
  writeYamlDocument(file, document)
  printMessage(`Updated ${file}. Remember to commit it.`)
  return true
}
