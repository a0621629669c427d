import { expect, test } from 'vitest'
import { parse } from 'yaml'
import { hostWith } from '../../../test/support/import-host.ts'
import { addToMusterYaml, importFile } from './index.ts'

/** Returns the text of `muster.yaml` after an import. */
function yamlFor(path: string, text: string, present?: string) {
  const imported = [importFile({ path, text }, hostWith())]
  const options = { path: 'muster.yaml', template: 'haproxy.cfg.hbs', newKey: 'KEY', force: false }
  return addToMusterYaml(imported, { ...options, text: present })
}

const servicesIn = (yaml: string) => parse(yaml).services

test('a file of an unknown kind is refused', () => {
  expect(() => yamlFor('compose.yml', 'services: {}')).toThrow('compose.yml is neither a haproxy.cfg')
})

test('a systemd unit and a Procfile are refused, and the error says what to do instead', () => {
  expect(() => yamlFor('shop.service', '[Service]\nExecStart=/bin/shop')).toThrow(
    'docs/guides/coming-from-supervisord.md',
  )
  expect(() => yamlFor('Procfile', 'web: node app.js')).toThrow('muster deploy reads a Procfile')
})

test('an import keeps the existing contents and comments of muster.yaml, and never replaces a service', () => {
  const present = '# mine\ncluster: { join: 10.0.0.9 } # lb\nservices: { old: { command: x } }\n'
  const yaml = yamlFor('/etc/supervisord.conf', '[program:web]\ncommand=node app.js', present)
  expect(yaml).toContain('# mine\ncluster: { join: 10.0.0.9 } # lb\n')
  expect(Object.keys(servicesIn(yaml))).toEqual(['old', 'web'])
  expect(() => yamlFor('/etc/supervisord.conf', '[program:old]\ncommand=node app.js', present)).toThrow(
    'already has services.old',
  )
})
