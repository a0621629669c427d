/**
 * Hints are written for a host, such as `muster why web-2`. In the folder of a site, a person must type
 * `muster site why web-2`, with the same `-f`: without it, a hint about staging would act on production.
 */
import { shell } from './format.ts'

/** The options with which a person has chosen a site, and one of its hosts. */
export interface SiteOptions {
  readonly file?: string | undefined
  readonly host?: string | undefined
}

/**
 * The commands that make sense from the folder of a site. `leave`, `apply` and `handover` are not among
 * them: a hint means them for one certain host, but `muster site` would run them on the balancer.
 */
const SITE_COMMANDS =
  'status|why|doctor|logs|history|members|top|scale|drain|force-leave|restart|dashboard|move-address|keys'
const QUOTE = String.raw`«[^»]*»|"(?:[^"\\\n]|\\.)*"`
const SITE_HINT = String.raw`(?<=^|\s)muster(?= (?:${SITE_COMMANDS})(?![\w-]))`
/** Elsewhere, `muster deploy` is no hint, but the cause of a change in the history. */
const DEPLOY_HINT = '(?<=: |run |&& )muster deploy(?! -f )'
const QUOTE_OR_HINT = new RegExp(`${QUOTE}|${SITE_HINT}|${DEPLOY_HINT}`, 'g')

/**
 * Changes the hints in a text, so that they work in the folder of a site. Quotes of other agents and
 * programs stay. So does a command in backticks, which is how a sentence names a command for another host.
 * @param site default: the options of the `muster site` that has started this process. Without one,
 *   the text stays as it is
 */
export function withSiteHints(text: string, site = inheritedOptions()): string {
  if (site === undefined) return text
  const file = site.file ? shell` -f ${site.file}` : ''
  const host = site.host ? shell` --host ${site.host}` : ''
  return text.replace(QUOTE_OR_HINT, match => {
    if (match === 'muster') return `muster site${file}${host}`
    return match === 'muster deploy' ? `muster deploy${file}` : match
  })
}

/** Returns the arguments of `env` that pass the options on to a command on a host. */
export function siteVariables({ file = '', host = '' }: SiteOptions): string[] {
  return [`MUSTER_SITE_FILE=${file}`, `MUSTER_SITE_HOST=${host}`]
}

function inheritedOptions(): SiteOptions | undefined {
  const { MUSTER_SITE_FILE: file, MUSTER_SITE_HOST: host } = process.env
  return file === undefined ? undefined : { file, host }
}
