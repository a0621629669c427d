/** The alerts about the configuration in force, with their words. */
import { type AlertTypes, say } from '../../../../base/tools/index.ts'

/** The configuration in force is not the one that an operator would expect. */
export type ConfigAlert =
  /**
   * Another balancer has different values for the settings in `paths`. `isSharing` is true if that
   * balancer or this one has a shared address.
   */
  {
    readonly code: 'settings-differ'
    readonly balancer: string
    readonly paths: readonly string[]
    readonly isSharing: boolean
  }

export const CONFIG_ALERTS: AlertTypes<ConfigAlert> = {
  // Balancers without a shared address may serve different sites.
  'settings-differ': {
    topic: 'server',
    level: ({ isSharing }) => (isSharing ? 'error' : 'intended'),
    sentence: ({ balancer, paths, isSharing }) =>
      say`balancer ${balancer} and this one differ in ${paths}${isSharing ? ', so a move of the shared address can change what visitors get' : ''}. To make them alike, edit muster.yaml on one of them, and run \`muster apply\` there`,
  },
}
