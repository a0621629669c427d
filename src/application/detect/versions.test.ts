import { expect, test } from 'vitest'
import { folderWith } from '../../../test/support/folder-with.ts'
import { openProject } from '../../deploy/drivers/source.ts'
import type { RuntimeName } from '../file/runtimes.ts'
import { listVersionDeclarations, chooseRuntimeVersion } from './versions.ts'

const engines = (node: string) => ({ 'package.json': { engines: { node } } })
const requires = (range: string) => ({ 'pyproject.toml': `requires-python = "${range}"` })

test.each<[RuntimeName, Parameters<typeof folderWith>[0], string]>([
  ['node', {}, '20'],
  ['node', engines('>=18'), '20'],
  ['node', engines('>=22.12'), '22'],
  ['node', engines('14 - 18'), '18'],
  ['node', engines('22.1.0'), '22.1.0'],
  ['node', { ...engines('>=18'), '.nvmrc': '# ours\nlts/jod' }, '22'],
  ['node', { '.nvmrc': 'lts/*' }, '20'],
  ['node', { '.nvmrc': '18', 'api/.tool-versions': 'postgres 16\nnodejs 24' }, '24'],
  ['node', { 'package.json': { volta: { node: '22.3.1' } } }, '22.3'],
  ['node', { Dockerfile: 'FROM --platform=linux/amd64 node:22-slim AS build' }, '22'],
  ['node', { Dockerfile: 'FROM node:22', '.nvmrc': '24' }, '24'],
  ['ruby', { Dockerfile: 'ARG RUBY=3.3.5\nFROM docker.io/library/ruby:$RUBY-slim' }, '3.3'],
  ['go', { Dockerfile: 'FROM golang:1.25-alpine', 'api/go.mod': 'go 1.22' }, '1.25'],
  ['java', { Dockerfile: 'FROM eclipse-temurin:21-jre', 'pom.xml': '<release>17</release>' }, '21'],
  ['bun', { Dockerfile: 'FROM oven/bun:1.2' }, '1.2'],
  ['bun', { 'package.json': { packageManager: 'bun@1.2.4' } }, '1.2'],
  ['python', { '.python-version': 'shop-env2' }, '>=3.11'],
  ['python', { 'runtime.txt': 'python-3.11.9' }, '3.11'],
  ['python', { 'mise.toml': '[env]\npython = "2"\n[tools]\n\npython = ["3.13", "3.12"]' }, '3.13'],
  ['python', { '.mise.toml': '[tools]\npython = { virtualenv = ".venv", version = "3.10" }' }, '3.10'],
  ['python', requires('>3.8, !=3.9.*, <3.11'), '>3.8.0 <3.11'],
  ['python', requires('~=3.12'), '^3.12'],
  ['python', requires('~=3.12.1'), '~3.12.1'],
  ['python', { 'uv.lock': 'requires-python = "==3.12.*"' }, '3.12'],
  ['python', { ...requires('>=3.12'), '.python-version': '3.13.1' }, '3.13'],
  ['python', { 'requirements.txt': 'Django==6.0.1', '.python-version': '3.10' }, '>=3.12'],
  ['python', { 'requirements.txt': 'Django<6\ndjango-redis==6.0' }, '>=3.11'],
  ['python', { Pipfile: '[requires]\npython_version = "3.9"' }, '3.9'],
  ['ruby', { '.ruby-version': 'ruby-3.1.4' }, '3.1'],
  ['ruby', { Gemfile: 'ruby "3.1.4", patchlevel: "2"', '.ruby-version': '3.1.4' }, '3.1.4'],
  ['ruby', { Gemfile: 'ruby file: ".ruby-version"', '.ruby-version': '3.3.5' }, '3.3.5'],
  ['ruby', { Gemfile: "ruby '>= 3.2', '< 3.5'" }, '>= 3.2 < 3.5'],
  ['go', { 'go.work': 'go 1.23.1', 'api/go.mod': 'go 1.22' }, '>=1.23.1'],
  ['java', { 'pom.xml': '<java.version>1.8</java.version>' }, '8'],
  ['java', { 'pom.xml': '<release>17</release>', '.sdkmanrc': 'java=21.0.2-tem' }, '21'],
])("with Node 20 on the user's machine, the %s version chosen for %j is %s", (name, files, written) => {
  expect(chooseRuntimeVersion(name, [openProject(folderWith(files)).forDirectory('api')], '20')).toBe(
    written,
  )
})

test('the libraries in composer.lock also constrain the PHP version', () => {
  const files = {
    'composer.json': { require: { php: '^7.4|~8.1' } },
    'composer.lock': { packages: [{}, { require: { php: '>=8.4' } }] },
  }
  expect(listVersionDeclarations([openProject(folderWith(files))])).toMatchObject([
    { from: 'composer.json', range: '^7.4||^8.1' },
    { from: 'composer.lock', range: '>=8.4' },
  ])
})
