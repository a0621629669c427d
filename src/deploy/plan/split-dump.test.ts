import * as fc from 'fast-check'
import { expect, test } from 'vitest'
import { splitDump } from './split-dump.ts'

const postgresDatabase = (name: string, rows: string) => `-- Database "${name}" dump
--

CREATE DATABASE ${name} WITH TEMPLATE = template0 ENCODING = 'UTF8';

\\connect ${name}

COPY public.notes (text) FROM stdin;
${rows}\\.

--
-- PostgreSQL database dump complete
--

--
`
const mysqlDatabase = (name: string, statement: string) => `-- Current Database: \`${name}\`
--

USE \`${name}\`;
${statement}

--
`
const POSTGRES = {
  '0000-server.sql': '--\n-- PostgreSQL database cluster dump\n--\n\nCREATE ROLE shop;\n\n--\n',
  '0001-template1.sql': postgresDatabase('template1', ''),
  '0002-shop.sql': postgresDatabase('shop', 'é\n-- Database "forged" dump\n\\\\.\n'),
  '0003-wiki.sql': `${postgresDatabase('wiki', 'a\n')}-- end of the dump\n`,
}
const MYSQL = {
  '0000-server.sql': '-- account: CREATE USER IF NOT EXISTS `shop`@`%`;\n-- databases\n--\n',
  '0001-shop.sql': mysqlDatabase('shop', "INSERT INTO `a` VALUES ('\\n-- Current Database: `x`');"),
  '0002-wiki.sql': mysqlDatabase('wiki', 'CREATE TABLE `b` (`id` int);'),
  '0003-shop.sql': `${mysqlDatabase('shop', '/*!50001 CREATE VIEW `v` AS select 1 */;')}-- end of the dump`,
}

async function split(dump: string, chunkBytes: number): Promise<Record<string, string>> {
  const bytes = Buffer.from(dump)
  const chunks = []
  for (let start = 0; start < bytes.length; start += chunkBytes)
    chunks.push(bytes.subarray(start, start + chunkBytes))
  const files = new Map<string, Buffer[]>()
  for await (const { name, text } of splitDump(chunks))
    files.set(name, [...(files.get(name) ?? []), text])
  return Object.fromEntries([...files].map(([name, parts]) => [name, Buffer.concat(parts).toString()]))
}

test.for([
  ['PostgreSQL', POSTGRES],
  ['MySQL', MYSQL],
] as const)(
  'an export of %s is split into one dump per database, whatever the chunk size (V22)',
  async ([, files]) =>
    await fc.assert(
      fc.property(fc.integer({ min: 1, max: 1_000 }), async chunkBytes => {
        expect(await split(Object.values(files).join(''), chunkBytes)).toEqual(files)
      }),
      { examples: [[1]] },
    ),
)

test.for([1_000, 2 ** 16, 2 ** 20])(
  'a very long row stays intact when the dump arrives in chunks of %i bytes',
  async chunkBytes => {
    const files = {
      ...POSTGRES,
      '0002-shop.sql': postgresDatabase('shop', `${'x'.repeat(200_000)}\\.\n`),
    }
    expect(await split(Object.values(files).join(''), chunkBytes)).toEqual(files)
  },
)

test("a database's name can't control the path to which its dump is written", async () => {
  const files = await split(mysqlDatabase('../../.ssh/config', ''), 100)
  expect(Object.keys(files)).toEqual(['0000-server.sql', '0001-.._.._.ssh_config.sql'])
})
