/**
 * Everything that Muster knows about frameworks, in a table with one entry per framework. The first
 * entry that matches a directory is used. Each entry has a page in docs/frameworks.
 */
import { posix } from 'node:path'
import { shell } from '../../base/tools/index.ts'
import { detectDatabaseKind } from './databases.ts'
import { planDjango } from './django.ts'
import type { Service, Site } from './draft.ts'
import {
  findCeleryWorker,
  go,
  GUNICORN,
  html,
  java,
  type Language,
  toPythonModule,
  node,
  php,
  python,
  ruby,
  scriptCommand,
} from './languages.ts'
import type { DetectedApp, Plan } from './plan.ts'
import type { Project } from './project.ts'
import { planSpring } from './spring.ts'

interface Framework extends Pick<DetectedApp, 'name' | 'language' | 'isBackend' | 'isGeneric'> {
  /**
   * The framework matches if the project uses any of these libraries. If omitted, it matches every
   * project in its language.
   */
  readonly libraries?: readonly string[]
  /**
   * Returns the plan for building and running the project, or undefined if the project doesn't use this
   * framework.
   */
  readonly plan: (project: Project, site: Site) => Plan | undefined
}

/**
 * A readiness check that only needs the port to be open, because an API often has no page at `/`. A
 * deploy still requests that page, and the canary check still monitors live traffic.
 */
const TCP_READINESS = { ready: { tcp: true } }
const NO_COMMAND = "The repository doesn't declare a start command."
const FLASK_KEY_NOTE =
  "Flask doesn't read SECRET_KEY from the environment by itself. Check that your code does, because a key in the repository lets anyone forge a login."
const NODE_SERVERS = [
  'express',
  'fastify',
  'koa',
  'hono',
  '@hapi/hapi',
  '@nestjs/core',
  'socket.io',
  'elysia',
  '@react-router/serve',
  '@remix-run/serve',
]
/** The tools in `STATIC_OUTPUT_DIRECTORIES` that write a file for each page. */
const MULTI_PAGE_TOOLS = ['@docusaurus/core', '@11ty/eleventy', 'gatsby']
/** Maps other static site generators to their output directories. */
const STATIC_OUTPUT_DIRECTORIES: Readonly<Record<string, string>> = {
  'react-scripts': 'build',
  '@docusaurus/core': 'build',
  '@vue/cli-service': 'dist',
  '@11ty/eleventy': '_site',
  gatsby: 'public',
  parcel: 'dist',
}

const FRAMEWORKS: readonly Framework[] = [
  {
    name: 'Rails',
    language: ruby,
    libraries: ['rails', 'railties'],
    isBackend: true,
    plan(project) {
      const gems = ruby.libraries(project)
      const hasAssets = project.has('app/assets')
      const production = /^production:[^]*/m.exec(project.readText('config/database.yml'))?.[0] ?? ''
      const files = [...production.matchAll(/^\s*database:\s*(\S+\.sqlite3)/gm)].map(
        ([, path = '']) => path,
      )
      const hasUploads =
        project.readText('db/schema.rb').includes('active_storage') ||
        project.findPaths(/^db\/migrate\/.*active_storage/).length > 0
      const database = detectDatabaseKind(
        /^\s*adapter:\s*(\w+)/m.exec(production + project.readText('config/database.yml'))?.[1] ?? '',
      )
      const more = [...production.matchAll(/^ {2}(cache|queue|cable):/gm)].map(([, name = '']) => [
        `${name.toUpperCase()}_DATABASE_URL`,
        `\${DATABASE_URL}_${name}`,
      ])
      return {
        build: [
          node.isUsed(project) && node.install(project, []),
          hasAssets && 'bundle exec rails assets:precompile',
        ],
        web: {
          command: 'bundle exec puma --bind tcp://0.0.0.0:$PORT',
          assets: hasAssets ? 'public/assets' : undefined,
          ...(project.readText('config/routes.rb').includes('rails/health')
            ? { ready: { http: '/up' } }
            : TCP_READINESS),
        },
        migration: project.has('config/database.yml') ? 'bundle exec rails db:prepare' : undefined,
        env: {
          RAILS_ENV: 'production',
          RAILS_LOG_TO_STDOUT: '1',
          RAILS_SERVE_STATIC_FILES: '1',
        },
        variables: { SECRET_KEY_BASE: { value: '' } },
        keyFile: { path: 'config/master.key', variable: 'RAILS_MASTER_KEY' },
        buildsPages: true,
        database,
        databaseVariables: kind =>
          kind === 'file' || kind === 'none' ? {} : { DATABASE_URL: '', ...Object.fromEntries(more) },
        data: kind =>
          kind === 'file' || hasUploads
            ? ['storage', ...files.filter(path => !path.startsWith('storage/'))]
            : [],
        workers: {
          jobs: gems.includes('sidekiq')
            ? 'bundle exec sidekiq'
            : project.has('bin/jobs') && 'bundle exec bin/jobs',
        },
      }
    },
  },
  {
    name: 'Laravel',
    language: php,
    libraries: ['laravel/framework'],
    isBackend: true,
    plan(project) {
      const bundles = project.manifest.scripts?.['build'] !== undefined
      return {
        build: [
          bundles && node.install(project, []),
          bundles && scriptCommand(project, 'build'),
          'php artisan storage:link',
        ],
        web: {
          php: 'public',
          assets: bundles ? 'public/build/assets' : undefined,
          ready: project.readText('bootstrap/app.php').includes("'/up'") ? { http: '/up' } : undefined,
        },
        // Without `--force`, Laravel asks for confirmation before it creates the SQLite file.
        migration: 'php artisan migrate --force',
        env: { APP_ENV: 'production', LOG_CHANNEL: 'stderr' },
        variables: { APP_KEY: { value: 'base64:' }, DB_CONNECTION: { value: 'sqlite' } },
        buildsPages: true,
        databaseVariables: kind =>
          kind === 'file'
            ? { DB_DATABASE: '/database.sqlite' }
            : { DB_HOST: '', DB_PORT: '', DB_DATABASE: '', DB_USERNAME: '', DB_PASSWORD: '' },
        data: () => ['storage/app', 'storage/framework/sessions'],
        publicData: ['storage/app/public'],
        workers: {
          queue:
            /^QUEUE_CONNECTION=(?!sync)/m.test(project.readText('.env.example')) &&
            'php artisan queue:work',
        },
      }
    },
  },
  { name: 'Django', language: python, isBackend: true, plan: planDjango },
  {
    name: 'FastAPI',
    language: python,
    libraries: ['fastapi', 'starlette'],
    isBackend: true,
    plan: project =>
      planPythonApplication(project, 'FastAPI|Starlette', target => ({
        libraries: ['uvicorn'],
        web: {
          command: `uvicorn --host 0.0.0.0 --port $PORT ${target.replace(/(.*)\(\)$/, '--factory $1')}`,
          ...TCP_READINESS,
        },
      })),
  },
  {
    name: 'Flask',
    language: python,
    libraries: ['flask', 'flask-sqlalchemy', 'flask-login'],
    isBackend: true,
    plan: project =>
      planPythonApplication(project, 'Flask', target => ({
        libraries: ['gunicorn'],
        variables: { SECRET_KEY: { value: '' } },
        finish: async (_service, _needs, { notes }) => void notes.add(FLASK_KEY_NOTE),
        // Use a single process, as `flask run` does. If the application creates a secret key or an
        // in-memory table at startup, each process would otherwise have its own.
        web: {
          command: `${GUNICORN.replace('2 --threads 16', '1 --threads 64')} '${target}'`,
          ...TCP_READINESS,
        },
        ...(project.has('migrations/env.py') && { migration: `flask --app '${target}' db upgrade` }),
      })),
  },
  {
    name: 'Go',
    language: go,
    isBackend: true,
    plan(project, site) {
      const mainsIn = (directory: string) =>
        project
          .forDirectory(directory)
          .searchSourceFiles(/^func main\(\)/m)
          .map(({ file }) => posix.join(directory, posix.dirname(file)))
      const directories = [...new Set(['.', 'example', 'examples'].flatMap(mainsIn))]
      const likely = new RegExp(`^\\.$|(${site.name}|server|web|api)$`)
      const main = directories.find(directory => likely.test(directory)) ?? directories[0]
      if (main === undefined) return undefined
      const hasProcfile = project.has('Procfile')
      const libraries = go.libraries(project)
      const hasOptions =
        libraries.some(name => /^(cobra|cli|kong|pflag|pocketbase)$/.test(name)) ||
        project.forDirectory(main).searchSourceFiles(/\bflag\.Parse\(|\bos\.Args\b/).length > 0
      return {
        // A Procfile refers to each program by Go's default name for it, so if there is a Procfile,
        // build all programs under their default names.
        build: [
          hasProcfile
            ? 'go build -o bin/ ./...'
            : shell`go build -o bin/server ${main === '.' ? main : `./${main}`}`,
        ],
        web: { command: 'bin/server', ...TCP_READINESS },
        choosesPort: true,
        unknown: {
          build:
            !hasProcfile &&
            (directories.length > 1 || !/^(\.|cmd(\/.*)?)$/.test(main)) &&
            `Muster can't tell which Go program is the server. It found: ${directories.join(', ')}.`,
          command:
            (hasOptions || hasProcfile) &&
            'Muster builds this program into bin/. It may need options or a subcommand, such as "serve".',
        },
      }
    },
  },
  {
    name: 'Spring Boot',
    language: java,
    libraries: ['spring-boot-starter-parent', 'spring-boot-maven-plugin'],
    isBackend: true,
    plan: planSpring,
  },
  {
    name: 'Next.js',
    language: node,
    libraries: ['next'],
    plan(project) {
      const isStatic = /^\s*output:\s*["']export/m.test(readToolConfig(project, 'next'))
      // Only use the start script if it runs a custom server. A script that just calls Next.js often
      // sets a port or address for development.
      const isOwn = /^(node|tsx) (?!\.next)/.test(project.manifest.scripts?.['start'] ?? '')
      const command = isOwn ? scriptCommand(project, 'start') : 'next start'
      return planNodeApplication(
        project,
        isStatic ? { static: 'out', spa: false } : { command, assets: '.next/static' },
      )
    },
  },
  {
    name: 'Nuxt',
    language: node,
    libraries: ['nuxt'],
    plan(project) {
      const isStatic = /\bgenerate\b/.test(
        project.manifest.scripts?.['build']?.replace('prisma generate', '') ?? '',
      )
      if (isStatic) return planNodeApplication(project, { static: '.output/public' })
      // Serve Nuxt's assets separately. Nuxt only serves the files from its own build, so a page from
      // the previous release would fail to load its scripts.
      const directory = '.output/public/_nuxt'
      const isElsewhere = /buildAssetsDir|cdnURL|app:\s*\{[^}]*baseURL/.test(
        readToolConfig(project, 'nuxt'),
      )
      return {
        ...planNodeApplication(project, { command: 'node .output/server/index.mjs' }),
        files: isElsewhere ? undefined : { static: directory, assets: directory, path: '/_nuxt' },
      }
    },
  },
  {
    name: 'SvelteKit',
    language: node,
    libraries: ['@sveltejs/kit'],
    plan(project, site) {
      const adapter = /^import .*["']@sveltejs\/adapter-(\w+)/m.exec(
        readToolConfig(project, 'svelte') + readToolConfig(project, 'vite'),
      )?.[1]
      if (adapter === 'static') return planNodeApplication(project, { static: 'build' })
      return {
        ...planNodeApplication(project, {
          command: 'node build',
          assets: 'build/client/_app/immutable',
        }),
        // `GCP_BUILDPACKS` makes adapter-auto choose adapter-node.
        env: {
          ORIGIN: site.origin,
          ADDRESS_HEADER: 'x-forwarded-for',
          ...(adapter === 'auto' && { GCP_BUILDPACKS: '1' }),
        },
        problem:
          adapter !== 'auto' &&
          adapter !== 'node' &&
          'Change the SvelteKit adapter to @sveltejs/adapter-node',
      }
    },
  },
  {
    name: 'Astro',
    language: node,
    libraries: ['astro'],
    plan(project) {
      const config = readToolConfig(project, 'astro')
      if (!/^\s*adapter:/m.test(config))
        return planNodeApplication(project, { static: 'dist', spa: false })
      const isStandalone = config.includes('@astrojs/node') && config.includes('standalone')
      return {
        ...planNodeApplication(project, {
          command: 'node dist/server/entry.mjs',
          assets: 'dist/client/_astro',
        }),
        env: { HOST: '0.0.0.0' },
        problem:
          !isStandalone && 'Astro needs the Node adapter in standalone mode. Run: npx astro add node',
      }
    },
  },
  {
    name: 'Angular',
    language: node,
    libraries: ['@angular/core'],
    plan(project) {
      type Build = {
        builder?: string
        options?: { outputPath?: string | { base?: string; browser?: string }; ssr?: unknown }
      }
      const all = Object.entries(
        project.readJson<{ projects: Record<string, { architect?: { build?: Build } }> }>(
          'angular.json',
        ).projects ?? {},
      )
      const [name, settings] = all[0] ?? []
      const { builder = '', options: { outputPath = {}, ssr } = {} } = settings?.architect?.build ?? {}
      const { base = `dist/${name}`, browser = 'browser' } =
        typeof outputPath === 'string' ? { base: outputPath } : outputPath
      const web = ssr
        ? { command: `node ${base}/server/server.mjs` }
        : { static: posix.join(base, builder.endsWith(':application') ? browser : '') }
      return {
        ...planNodeApplication(project, web),
        unknown: { command: all.length !== 1 && 'angular.json does not define exactly one project.' },
      }
    },
  },
  {
    name: 'a Node server',
    language: node,
    libraries: NODE_SERVERS,
    isBackend: true,
    plan: planNodeServer,
  },
  {
    name: 'Vite',
    language: node,
    libraries: ['vite'],
    plan(project) {
      const config = readToolConfig(project, 'vite')
      const directory = /outDir:\s*["'](?:\.\/)?(\w[\w/.-]*)["']/.exec(config)?.[1]
      const isServed = /^(node|tsx|bun) /.test(project.manifest.scripts?.['start'] ?? '')
      if (!project.has('index.html') || isServed) return undefined
      return {
        ...planNodeApplication(project, { static: directory ?? 'dist' }),
        unknown: {
          command:
            directory === undefined &&
            config.includes('outDir') &&
            "Muster can't determine outDir from Vite's configuration.",
        },
      }
    },
  },
  {
    name: 'a static site',
    language: node,
    libraries: Object.keys(STATIC_OUTPUT_DIRECTORIES),
    plan: project =>
      planNodeApplication(project, {
        static: node.libraries(project).flatMap(name => STATIC_OUTPUT_DIRECTORIES[name] ?? [])[0],
        spa: node.libraries(project).some(name => MULTI_PAGE_TOOLS.includes(name)) ? false : undefined,
      }),
  },
  {
    name: 'PHP',
    language: php,
    plan(project) {
      const index =
        project.findFirstExisting('public/index.php', 'web/index.php', 'index.php') ??
        [...project.findPaths(/\/index\.php$/), ...project.findPaths(/^[^/]+\.php$/)][0]
      if (index === undefined) return undefined
      const web = { php: posix.dirname(index) }
      return {
        web,
        unknown: {
          command:
            !/^(public\/|web\/)?index/.test(index) && 'There is no index.php in the usual places.',
        },
        ...planWordPressData(project, web.php),
      }
    },
  },
  createGenericFramework('Ruby', ruby, project =>
    project.has('config.ru')
      ? 'bundle exec rackup --host 0.0.0.0 --port $PORT --env production'
      : `bundle exec ruby ${guessMainFile(project, 'rb')}`,
  ),
  createGenericFramework('Maven', java, () => 'java -jar target/*.jar'),
  createGenericFramework('Python', python, project =>
    python.libraries(project).includes('streamlit')
      ? `streamlit run ${guessMainFile(project, 'py')} --server.port $PORT --server.headless true`
      : `python ${guessMainFile(project, 'py')}`,
  ),
  {
    name: 'a static site',
    language: html,
    plan: project =>
      project.has('package.json') || project.findFirstExisting('Procfile', 'Cargo.toml', '_config.yml')
        ? undefined
        : {
            web: {
              static: project.has('index.html') ? '.' : 'public',
              spa: project.findPaths(/\.html$/).length > 1 ? false : undefined,
            },
            unknown: {
              command:
                project.findPaths(/\.(sql|db|sqlite3?|py|rb|go)$/).length > 0 &&
                'This looks like a static site, but it also has source code or a database.',
            },
          },
  },
  { name: 'Node', language: node, isBackend: true, isGeneric: true, plan: planNodeServer },
]

/**
 * Detects the framework in a directory, using the first entry of `FRAMEWORKS` that matches. Returns
 * undefined if none does.
 */
export function detectApp(
  project: Project,
  site: Site,
  isWanted: (row: Framework) => boolean = () => true,
): DetectedApp | undefined {
  for (const row of FRAMEWORKS.filter(each => isWanted(each) && each.language.isUsed(project))) {
    const libraries = row.language.libraries(project)
    const plan =
      row.libraries?.some(name => libraries.includes(name)) === false
        ? undefined
        : row.plan(project, site)
    if (plan !== undefined) return { ...row, project, libraries, plan }
  }
  return undefined
}

/**
 * Returns a placeholder for a project that Muster doesn't recognize, so that the user is asked for its
 * build and start commands.
 */
export function createUnrecognizedApp(project: Project): DetectedApp {
  const plan: Plan = {
    web: { command: '', ...TCP_READINESS },
    choosesPort: true,
    unknown: { build: "Muster doesn't recognize this kind of project.", command: NO_COMMAND },
  }
  return {
    name: 'unknown to Muster',
    language: html,
    isBackend: true,
    isGeneric: true,
    project,
    libraries: [],
    plan,
  }
}

/**
 * Creates the fallback entry for projects in a language whose framework isn't recognized. The start
 * command is only a guess, which is offered to the user as a default.
 */
function createGenericFramework(
  name: string,
  language: Language,
  commandOf: (project: Project) => string,
): Framework {
  const plan = (project: Project): Plan => ({
    build: [node.isUsed(project) && !project.manifest.scripts?.['build'] && node.install(project, [])],
    web: { command: commandOf(project), ...TCP_READINESS },
    choosesPort: true,
    unknown: { command: NO_COMMAND },
  })
  return { name, language, isBackend: true, isGeneric: true, plan }
}

function guessMainFile(project: Project, extension: string): string {
  const files = project.findPaths(new RegExp(`\\.${extension}$`))
  return files.find(name => /(main|app|server|run|bot)\./.test(name)) ?? files[0] ?? `main.${extension}`
}

/**
 * Returns the data directories of a WordPress site. If the repository contains plugins or themes, they
 * are treated as code, which every deploy replaces. If it contains none, the `plugins` or `themes`
 * directory is treated as data, because WordPress installs into it at runtime.
 */
function planWordPressData(project: Project, root: string): Partial<Plan> {
  if (!project.has(posix.join(root, 'wp-load.php'))) return {}
  const pathOf = (name: string) => posix.join(root, 'wp-content', name)
  const installed = ['plugins', 'themes']
    .map(pathOf)
    .filter(path => project.list(path).every(name => /^(\.|index\.php$)/.test(name)))
  return {
    data: () => [pathOf('uploads'), ...installed],
    publicData: [pathOf('uploads')],
    executableData: installed.length > 0 ? installed : undefined,
  }
}

function readToolConfig(project: Project, tool: string): string {
  return project.readText(
    ...['js', 'mjs', 'ts', 'mts', 'cjs'].map(extension => `${tool}.config.${extension}`),
  )
}

/**
 * Returns a plan for the given `web` service, with the build, migration and worker commands that all
 * Node applications declare in the same way.
 */
function planNodeApplication(project: Project, web: Service): Plan {
  const { scripts = {} } = project.manifest
  const scriptOf = (...names: string[]) => {
    const script = names.find(name => scripts[name] && !/\b(dev|reset|drop)\b/.test(scripts[name]))
    return script && scriptCommand(project, script)
  }
  const schema = project.readText(...project.findPaths(/\.prisma$/))
  const hasPrisma = schema !== '' && node.libraries(project).includes('prisma')
  // Node refuses to start if this file is missing, although `env` provides the variables.
  const needsEnvFile =
    !project.has('.env') &&
    Object.values(scripts).some(script => /--env-file[= ](\.\/)?\.env(\s|$)/.test(script))
  const prismaMigration = project.has('prisma/migrations') ? 'prisma migrate deploy' : 'prisma db push'
  return {
    generate: [hasPrisma && 'prisma generate', needsEnvFile && 'touch .env']
      .filter(Boolean)
      .join(' && '),
    build: [scripts['build'] && scriptCommand(project, 'build')],
    unknown: { build: !scripts['build'] && 'package.json has no "build" script.' },
    web,
    basePath: /^\s*base:\s*["'](\/[\w./-]+?)\/?["']/m.exec(
      readToolConfig(project, 'vite') + readToolConfig(project, 'astro'),
    )?.[1],
    migration: hasPrisma ? prismaMigration : scriptOf('migrate:deploy', 'db:migrate', 'migrate'),
    database: detectDatabaseKind(/^datasource[^}]*provider\s*=\s*"(\w+)/m.exec(schema)?.[1] ?? ''),
    variables: Object.fromEntries(
      [...schema.matchAll(/env\("(\w+)"\)/g)].map(([, name]) => [name, { value: '' }]),
    ),
    workers: {
      worker: !String(web['command']).endsWith(' worker') && scriptOf('start:worker', 'worker'),
    },
  }
}

function planNodeServer(project: Project): Plan {
  const { scripts = {}, main = '' } = project.manifest
  const script = ['start:prod', 'start', 'prod', 'server', 'serve', 'worker'].find(
    name => scripts[name],
  )
  const line = scripts[script ?? ''] ?? ''
  // These commands start a development server or run in the background, so they can't be used in
  // production. File watchers such as nodemon aren't listed, because the watched file can simply be run
  // without the watcher.
  const isForDevelopment =
    /^(vite|react-scripts|vue-cli-service|ng |parcel|webpack|concurrently|live-server|http-server|serve\b|npx |expo |pm2 )/.test(
      line,
    )
  const watched = /^(?:nodemon|node --watch) ([\w./-]+)(?<!\.ts)$/.exec(line)?.[1]
  const isBun = project.packageManager().name === 'bun'
  const file =
    watched ??
    (main && project.has(main)
      ? main
      : project.findPaths(
          isBun
            ? /^(src\/)?(server|index|app|main)\.[jt]s$/
            : /^(src\/)?(server|index|app|main)\.[cm]?js$/,
        )[0])
  const isDeclared = script !== undefined && !isForDevelopment
  const command =
    isDeclared && !watched
      ? scriptCommand(project, script)
      : file
        ? `${isBun ? 'bun' : 'node'} ${file}`
        : ''
  const plan = planNodeApplication(project, { command, ...TCP_READINESS })
  return {
    ...plan,
    // With `--env-file`, Node exits if `.env` is missing. An empty file is enough, because the
    // variables come from `env`.
    build: [...(plan.build ?? []), /--env-file[= ]\.env\b/.test(line) && 'touch .env'],
    choosesPort: !/^(react-router|remix)-serve/.test(line),
    unknown: {
      command:
        (!isDeclared || !script.startsWith('start')) &&
        'package.json has no "start" script for production.',
    },
  }
}

/**
 * Finds a Python project's application object or factory function, and returns the plan for serving it.
 * Returns undefined if there is neither.
 * @param classes A regular expression for the application's class names, such as `FastAPI|Starlette`.
 * @param planFor Returns the framework-specific part of the plan for an import target such as
 *   `shop.main:app`.
 */
function planPythonApplication(
  project: Project,
  classes: string,
  planFor: (target: string) => Plan,
): Plan | undefined {
  const objects = project.searchSourceFiles(
    new RegExp(
      `^(\\w+)(?::\\s*\\w+)?\\s*=\\s*(?:\\w+\\.)?(?:${classes}|create_app|get_application)\\(`,
      'm',
    ),
  )
  const [found = project.searchSourceFiles(/^def (create_app|make_app)\(/m)[0]] = objects
  if (found === undefined) return undefined
  // If the application's top-level directory isn't a package, its modules import each other relative to
  // that directory, so it must be on `PYTHONPATH`.
  const [, top = ''] = /^([^/]+)\//.exec(found.file) ?? []
  const isPackage = project.path !== '.' && project.has('__init__.py')
  const path = isPackage ? '..' : top && !project.has(`${top}/__init__.py`) && top
  const file = posix.join(isPackage ? posix.basename(project.path) : '', found.file)
  const target = `${toPythonModule(file)}:${found.match[1]}${objects.length > 0 ? '' : '()'}`
  // A production server skips the `if __name__ == '__main__'` block, which often creates the database
  // tables.
  const main = project.searchSourceFiles(/^if __name__ == .__main__.:[^]*\.run\(/m)[0]?.match[0] ?? ''
  return {
    migration: project.has('alembic.ini') ? 'alembic upgrade head' : undefined,
    env: path ? { PYTHONPATH: `.:${path}` } : {},
    workers: findCeleryWorker(project),
    unknown: {
      command:
        (objects.length > 1 &&
          `Several files define an application object: ${objects.map(({ file }) => file).join(', ')}.`) ||
        (/^\s+(?!print)[\w.]+\(.*\n/m.test(main) &&
          'A production server skips the code below "if __name__ == \'__main__\'". If that code creates the database tables, call it before the server starts.'),
    },
    ...planFor(target),
  }
}
