import { hasCode, JobQueue, readRegularFile, writeFileAtomic } from '../../base/index.ts'
import { INVALID } from '../../codec/index.ts'
import { DRAIN_RECORD, type DrainRecord, RECORD_BYTES_MAX, RECORDS_MAX } from '../../pool/index.ts'

/** Enough for the maximum number of drains, with line breaks and commas. */
const FILE_BYTES_MAX = RECORDS_MAX * (RECORD_BYTES_MAX + 64)

/** Stores a balancer's drains for the agent's next start, one record on each line. */
export class DrainsFile {
  readonly #path: string
  readonly #writes = new JobQueue()

  constructor(path: string) {
    this.#path = path
  }

  /** Returns no records if the file is missing. @throws the system's error, or a SyntaxError */
  async read(): Promise<{ readonly records: readonly DrainRecord[]; readonly unreadable: number }> {
    const text = await readRegularFile(this.#path, FILE_BYTES_MAX).catch((failure: unknown) => {
      if (hasCode(failure, 'ENOENT')) return '[]'
      throw failure
    })
    const values: unknown = JSON.parse(text)
    if (!Array.isArray(values)) throw new SyntaxError('the file does not contain a JSON list')
    const records = values.slice(0, RECORDS_MAX).map(DRAIN_RECORD.read)
    const valid = records.filter(record => record !== INVALID)
    return { records: valid, unreadable: values.length - valid.length }
  }

  /** @throws the system's error. Then the file is unchanged */
  write(records: readonly DrainRecord[]): Promise<void> {
    const text = `[\n${records.map(record => JSON.stringify(DRAIN_RECORD.write(record))).join(',\n')}\n]\n`
    return this.#writes.run(() => writeFileAtomic(this.#path, text))
  }
}
