/**
 * Detects how to run a Spring Boot application. In Spring, an environment variable such as
 * `SERVER_PORT` overrides the corresponding property, `server.port`.
 */
import { parseAllDocuments } from 'yaml'
import { isRecord } from '../../config/settings.ts'
import { detectDatabaseKind } from './databases.ts'
import type { Plan } from './plan.ts'
import { java } from './languages.ts'
import type { Project } from './project.ts'
import { isSecret, type Variables } from './variables.ts'

export function planSpring(project: Project): Plan {
  const properties = readSpringProperties(project)
  const libraries = java.libraries(project)
  const variables: Variables = {}
  for (const [name, value] of Object.entries(properties)) {
    if (name.startsWith('SPRING_DATASOURCE')) continue
    for (const [, variableName = '', fallback] of value.matchAll(/\$\{([A-Z]\w*)(?::([^{}]*))?\}/g))
      if (variableName !== 'PORT')
        variables[variableName] = { value: fallback ?? '', isRequired: fallback === undefined }
    if (
      !value.includes('${') &&
      (isSecret(name, value) || /localhost|REDIS_PORT|UPLOAD/.test(name + value))
    )
      variables[name] = { value }
  }
  const url = /jdbc:[^}]*/.exec(properties['SPRING_DATASOURCE_URL'] ?? '')?.[0] ?? ''
  const hasH2 = libraries.includes('h2')
  const isInMemory = url === '' ? hasH2 : /:mem(ory)?:/.test(url)
  const migrates = libraries.some(name => /flyway|liquibase/.test(name))
  const schema = properties['SPRING_JPA_HIBERNATE_DDLAUTO'] ?? (hasH2 && !migrates ? 'create' : '')
  // Hibernate's `create` and `create-drop` modes empty the database at every start, so use `update`
  // instead.
  const keepsTables = schema.includes('create') && { SPRING_JPA_HIBERNATE_DDLAUTO: 'update' }
  const inFile = url.startsWith('jdbc:sqlite') ? url : `jdbc:h2:file:app${/;.*/.exec(url)?.[0] ?? ''}`
  return {
    web: {
      command: `java -jar target/*.${/<packaging>war/.test(project.readText('pom.xml')) ? 'war' : 'jar'} --server.port=$PORT`,
      ready: { tcp: true, timeout: '3m' },
    },
    unknown: {
      command: /<modules>/.test(project.readText('pom.xml')) && 'pom.xml has several modules.',
    },
    migration: '',
    env: {
      SERVER_FORWARD_HEADERS_STRATEGY: 'native',
      ...(hasH2 && { SPRING_H2_CONSOLE_ENABLED: 'false' }),
    },
    variables,
    database: isInMemory ? undefined : detectDatabaseKind(url),
    isInMemory,
    databaseVariables: kind =>
      kind === 'none'
        ? {}
        : kind === 'file'
          ? { ...keepsTables, SPRING_DATASOURCE_URL: inFile }
          : {
              ...keepsTables,
              SPRING_DATASOURCE_URL: url || 'jdbc:',
              SPRING_DATASOURCE_USERNAME: '',
              SPRING_DATASOURCE_PASSWORD: '',
            },
    problem:
      /\b(drop|truncate)\s+table/i.test(project.readText('src/main/resources/schema.sql')) &&
      properties['SPRING_SQL_INIT_MODE'] === 'always' &&
      'schema.sql drops tables and runs at every start, so every deploy would DELETE the data.',
  }
}

/**
 * Returns the Spring properties of the active profile, keyed by the names of the corresponding
 * environment variables, such as `SERVER_PORT`.
 */
function readSpringProperties(project: Project): Record<string, string> {
  const flat = (value: unknown, path: string[]): [string, string][] =>
    isRecord(value)
      ? Object.entries(value).flatMap(([key, child]) => flat(child, [...path, key]))
      : [[path.join('_').replaceAll('-', '').replace(/\W/g, '_').toUpperCase(), String(value ?? '')]]
  const read = (name: string) => {
    const path = `src/main/resources/${name}`
    const [document] = parseAllDocuments(project.readText(`${path}.yml`, `${path}.yaml`))
    const lines = project.readText(`${path}.properties`).matchAll(/^[ \t]*([^\s=:#!]+)[ \t]*[=:](.*)/gm)
    const properties = Object.fromEntries(lines.map(([, key, value = '']) => [key, value.trim()]))
    return Object.fromEntries(flat({ ...document?.toJS(), ...properties }, []))
  }
  const common = read('application')
  return {
    ...common,
    ...read(
      `application-${/[a-z][\w-]*/.exec(common['SPRING_PROFILES_ACTIVE'] ?? '')?.[0] ?? 'default'}`,
    ),
  }
}
