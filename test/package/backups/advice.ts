/** Runs the commands that refusals and alerts print, as an operator would, on volumes that have data. */
import assert from 'node:assert/strict'
import { musterCommand } from '../../booted/laptop.ts'
import { run } from '../../booted/shell.ts'
import { eventually } from '../../harness/wait.ts'
import { ACCEPT } from '../../support/accepting.ts'
import { Application, HOSTS, MARIADB_ENV, otherThan, say } from './site.ts'

/**
 * Runs the indented commands that a message suggests, as written. For an import, it adds `--yes` in
 * place of the confirmation that an operator would type.
 */
export async function followAdvice(
  each: Application,
  message: string,
  { beforeImport = async (): Promise<unknown> => undefined } = {},
): Promise<void> {
  const commands = message.match(/(?<=^ +muster ).*/gm) ?? []
  assert(commands.length > 0, 'the message has NO commands')
  for (const command of commands) {
    const isImport = command.startsWith('volumes import')
    if (isImport) await beforeImport()
    await each.type(isImport ? `${command} --yes` : command)
  }
}

export async function doctorSays(words: RegExp): Promise<string> {
  const { output } = await eventually(
    () => Application.entrance.run('muster doctor'),
    now => words.test(now.output),
  )
  return words.exec(output)?.[0] ?? ''
}

/** Follows the advice that no other story gets. */
export async function followRareAdvice(blog: Application, wiki: Application): Promise<void> {
  const till = new Application('till')
  await till.create()
  await till.edit({ hosts: HOSTS[0].ip })
  await till.type('deploy')
  await till.check()

  say('a new password')
  await till.editWeb({
    env: { PGHOST: '${DB_SERVICE_HOST}', PGPORT: '${DB_SERVICE_PORT}', PGPASSWORD: 'next' },
  })
  await changePassword(till, { POSTGRES_PASSWORD: 'next' }, 'next')
  for (const password of ['next', MARIADB_ENV.MARIADB_ROOT_PASSWORD]) {
    await changePassword(blog, { ...MARIADB_ENV, MARIADB_ROOT_PASSWORD: password }, password)
    await blog.type('backup')
  }

  say('a major upgrade on a bind mount')
  await till.edit({ image: 'postgres:17' })
  const refusal = await till.type('deploy', 2)
  await followAdvice(till, refusal, {
    beforeImport: () => HOSTS[0].sh(/^ +mv .*/m.exec(refusal)?.[0] ?? 'false'),
  })
  await till.check()
  till.isStopped = true
  await till.type(`deploy --remove ${ACCEPT}`)

  await replaceDamagedRepository(wiki)
}

async function changePassword(each: Application, env: object, password: string): Promise<void> {
  await each.edit({ env })
  const [, words] = /^ +muster (run .*)/m.exec(await each.type('deploy', 2)) ?? []
  const line = `printf '%s\\n' ${password} ${password} | "$@" ${words}`
  const { status, output } = await run('sh', '-c', line, 'sh', ...musterCommand(each.name))
  assert.equal(status, 0, output)
  await each.type(`deploy ${ACCEPT}`)
  await each.check()
}

/** The backup host's copies are damaged (V41). */
async function replaceDamagedRepository(wiki: Application): Promise<void> {
  await wiki.type('backup')
  const backupHost = otherThan((await wiki.volume()).host)
  await backupHost.sh(
    'find /var/lib/muster/apps/wiki/backups/restic/data -type f -exec shred -x -n 1 {} +',
  )
  await wiki.type('backup --verify', 1)
  await doctorSays(/of wiki as a test, and that failed/)
  await backupHost.sh(`${await doctorSays(/muster volumes delete wiki\/\S+/)} --yes`)
  await wiki.type('backup --verify')
  await eventually(
    () => Application.entrance.run('muster doctor'),
    ({ output }) => !/as a test|backup check/.test(output),
  )
  await wiki.check()
}
