import { printable, UsageError } from '../../base/tools/index.ts'
import { apiRequest } from '../../cluster/api/index.ts'
import { type ApiOptions, socketOf } from '../options/api-options.ts'
import { type CommandSpec, option } from '../options/command-spec.ts'
import { agrees } from '../output/agrees.ts'
import { sizeText, volumesText } from '../output/data-text.ts'
import { formatOf, print, printJson, printMessage, report } from '../output/output.ts'

interface VolumesOptions extends ApiOptions {
  readonly delete?: string
  readonly yes?: boolean
}

export const command: CommandSpec = {
  options: [
    option('--delete <NAME>', 'delete an unused volume, or a folder that is set aside'),
    option('--yes', 'delete without a question'),
  ],
  examples: ['muster volumes', 'muster volumes --delete pgdata'],
  connection: 'api',
  remote: { takesApplication: 'always', volumeOf: options => options['delete'] },
  async run(options: VolumesOptions, [application]) {
    if (application === undefined)
      throw new UsageError('name the application, as in: muster volumes shop')
    if (options.delete !== undefined) return await runDelete(application, options.delete, options)
    const list = await apiRequest(socketOf(options), 'GET /internal/volumes', { application })
    if (formatOf(options) === 'json') printJson(list)
    else print(volumesText(list) || `${application} has no volumes`)
  },
}

async function runDelete(application: string, name: string, options: VolumesOptions): Promise<void> {
  const { deleteVolume } = await import('../../deploy/host/index.ts')
  const onLine = (line: string) => printMessage(printable(line))
  await deleteVolume({
    socket: socketOf(options),
    application,
    name,
    onLine,
    async confirm({ bytes }, node) {
      onLine(`${name} of ${application} on ${node}, size ${sizeText(bytes)}`)
      if (!options.yes && !(await agrees('Delete it for ever?')))
        throw new UsageError('nothing was deleted. To delete it without a question, add --yes')
    },
  })
  report(options, `${printable(name)} is deleted`, { deleted: name })
}
