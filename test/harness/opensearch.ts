/** A real OpenSearch with one node, and without its security plugin. It starts in about 11 s, and needs 400 MB. */
import { cpSync, mkdirSync } from 'node:fs'
import { join } from 'node:path'
import { condaPath } from './conda.ts'
import { SearchServer } from './search-server.ts'
import type { Tier } from './tier.ts'

export class OpenSearch extends SearchServer {
  /** Resolves when the server accepts documents. It is stopped with the tier. */
  static async start(tier: Tier): Promise<OpenSearch> {
    const server = new OpenSearch(tier, 'opensearch')
    server.#install()
    await server.startAgain()
    return server
  }

  protected override env(javaOptions: string): Record<string, string> {
    return {
      OPENSEARCH_JAVA_HOME: condaPath('lib/jvm'),
      OPENSEARCH_JAVA_OPTS: javaOptions,
      OPENSEARCH_TMPDIR: join(this.home, 'tmp'),
    }
  }

  /** Installs OpenSearch without its modules, except for the one that provides HTTP. */
  #install(): void {
    for (const part of ['bin', 'lib', 'agent', 'config', 'modules/transport-netty4'])
      cpSync(condaPath(`libexec/opensearch/${part}`), join(this.home, part), { recursive: true })
    for (const part of ['plugins', 'logs', 'tmp']) mkdirSync(join(this.home, part))
  }
}
