/**
 * A real Elasticsearch with one node, and with security switched on. It is Elastic's build for integration tests,
 * which lacks the module that API keys need, so its users are in the file realm.
 */
import { cpSync, existsSync, mkdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { condaPath } from './conda.ts'
import { ROOT } from './programs.ts'
import { SearchServer } from './search-server.ts'
import type { Tier } from './tier.ts'

const DOWNLOAD = join(ROOT, 'node_modules/.cache/elasticsearch/home')
/** The password of all users. */
export const PASSWORD = 'only-for-tests'

export class Elasticsearch extends SearchServer {
  protected override readonly headers = { authorization: `Basic ${btoa(`admin:${PASSWORD}`)}` }

  /**
   * Resolves when the server accepts documents. It is stopped with the tier.
   * @param users the role of each user, as in `roles.yml`. The methods of this class log in as a superuser
   */
  static async start(tier: Tier, users: Readonly<Record<string, object>>): Promise<Elasticsearch> {
    const server = new Elasticsearch(tier, 'elasticsearch')
    await server.#install(users)
    await server.startAgain()
    return server
  }

  protected override env(javaOptions: string): Record<string, string> {
    return {
      ES_JAVA_HOME: condaPath('lib/jvm'),
      ES_JAVA_OPTS: javaOptions,
      ES_TMPDIR: join(this.home, 'tmp'),
    }
  }

  async #install(users: Readonly<Record<string, object>>): Promise<void> {
    if (!existsSync(DOWNLOAD))
      throw new Error(`${DOWNLOAD} is missing: run sh scripts/elasticsearch.sh`)
    cpSync(DOWNLOAD, this.home, { recursive: true })
    mkdirSync(join(this.home, 'tmp'))
    const write = (name: string, text: string) => writeFileSync(join(this.home, 'config', name), text)
    const settings = {
      'xpack.security.enabled': true,
      'xpack.security.autoconfiguration.enabled': false,
    }
    write('elasticsearch.yml', JSON.stringify(settings))
    // Elasticsearch splits this file at the lines that have no indentation.
    write(
      'roles.yml',
      Object.entries(users)
        .map(([name, role]) => `${name}:\n  ${JSON.stringify(role)}\n`)
        .join(''),
    )

    const env = Object.entries(this.env('')).map(([name, value]) => `${name}=${value}`)
    const addUser = ['env', ...env, join(this.home, 'bin/elasticsearch-users'), 'useradd']
    await this.tier.exec(...addUser, 'admin', '-p', PASSWORD, '-r', 'superuser')
    for (const name of Object.keys(users))
      await this.tier.exec(...addUser, name, '-p', PASSWORD, '-r', name)
  }
}
