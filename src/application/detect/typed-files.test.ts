import { expect, test } from 'vitest'
import { offerFor } from '../../../test/support/offer-for.ts'

const NODE = { 'package.json': '{"scripts": {"start": "node app.js"}}', 'app.js': 'process.env.PORT' }

test('a Procfile means the same with other spacing, letter case and line ends (N4)', async () => {
  const clean = await offerFor({ ...NODE, Procfile: 'web: node a.js $PORT\nworker: node b.js\n' })
  const typed = await offerFor({
    ...NODE,
    Procfile: '# note\r Web :node a.js $PORT \r\rWORKER:  node b.js',
  })
  expect(typed.services).toEqual(clean.services)
})

test.for([
  [{ Procfile: 'web: node a.js\nworker node b.js' }, 'Procfile:2: this line is not NAME: COMMAND'],
  [{ '.nvmrc': '2\u00004\0' }, '.nvmrc is not valid UTF-8 text; save it as UTF-8'],
  [{ '.env': 'KEY="a"b' }, '.env:1: the value of KEY has a quote'],
] as const)('%j is refused instead of being misread (N1, N4)', async ([files, message]) => {
  await expect(offerFor({ ...NODE, ...files })).rejects.toThrow(message)
})

test('an Aptfile means the same with other spacing and letter case', async () => {
  const { text } = await offerFor({ ...NODE, Aptfile: '# tools\nFFmpeg \t\n  curl # downloads\n' })
  expect(text).toContain('packages: [ffmpeg, curl]')
})
