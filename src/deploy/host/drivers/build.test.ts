import { expect, test } from 'vitest'
import { folderWith } from '../../../../test/support/folder-with.ts'
import { run, buildScriptCommand } from '../../../base/tools/index.ts'

test.each([
  ['kill -KILL $$', true],
  ['exit 1', false],
])(
  'if packing the build output fails with "%s", the error blames memory: %s',
  async (end, isKilled) => {
    const directory = folderWith({ 'app.jar': 'x'.repeat(100_000) })
    const pack = ['sh', '-c', `tar -C "$0" -c app.jar | head -c 20000; ${end}`, directory]
    const failure = await run(
      buildScriptCommand('take-build.sh', `${directory}/result`, ...pack),
    ).catch(String)
    expect(failure).toContain('Unexpected EOF')
    expect(failure.includes('ran out of memory')).toBe(isKilled)
  },
)
