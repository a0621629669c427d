/**
 * All that Muster knows about frameworks: one row for each. The first row that fits a folder is used.
 * Each row has a page in docs/frameworks.
 */
import { posix } from 'node:path'
import { shell } from '../../base/tools/index.ts'
import type { Project } from './project.ts'
import type { Draft, Service } from './draft.ts'
import { go, html, type Language, node, php, python, ruby, scriptCommand } from './languages.ts'

/** How one application is built and started. Paths begin in its folder. */
export interface Plan {
  /** Libraries that the start needs, and that the application may not name. */
  readonly libraries?: readonly string[]
  /** The commands after the libraries are installed. */
  readonly build?: readonly (string | false | undefined)[]
  /** `command`, `static` or `php`, with `assets` and `ready`. */
  readonly web: Service
  readonly migration?: string | undefined
  readonly env?: Readonly<Record<string, string | undefined>>
  /** The database that the framework's settings name. Default: the one whose library the application has. */
  readonly database?: 'sqlite' | 'postgres' | 'mysql' | undefined
  /** The files and folders that must outlast a deploy. If it is given, nobody searches the code for SQLite's file. */
  readonly data?: readonly string[] | undefined
  /** The data that Apache serves. Default: the folders in the served one whose names say that they have uploads. */
  readonly publicData?: readonly string[]
  readonly executableData?: readonly string[] | undefined
  /** The commands of its workers, by their names. */
  readonly workers?: Readonly<Record<string, string | false | undefined>>
  /** `static` and `assets` of a folder that the application cannot serve itself, and its path in the domain. */
  readonly files?: (Service & { readonly path: string }) | undefined
  /** Things that the user must change first. They do not hold for a Dockerfile, which may have solved them. */
  readonly problems?: readonly (string | false)[]
}

export interface Framework {
  readonly name: string
  readonly language: Language
  /** One of these libraries marks it. Default: each project of its language. */
  readonly libraries?: readonly string[]
  /** True if it answers under `/api`, if the repository also has a site. */
  readonly isBackend?: true
  /** Undefined if the folder has nothing to start. */
  readonly plan: (project: Project, draft: Draft) => Plan | undefined
}

/** An API often has no page `/`. A deploy still asks for that page, and watches the real traffic. */
const ANY_PAGE = { ready: { tcp: true } }
const GUNICORN = "gunicorn --bind 0.0.0.0:$PORT --workers 2 --threads 16 --forwarded-allow-ips '*'"
const NODE_SERVERS = [
  'express',
  'fastify',
  'koa',
  'hono',
  '@hapi/hapi',
  '@nestjs/core',
  'socket.io',
  '@react-router/serve',
  '@remix-run/serve',
]
/** The other makers of static sites, with the folder of their result. */
const SITE_FOLDERS: Readonly<Record<string, string>> = {
  'react-scripts': 'build',
  '@docusaurus/core': 'build',
  '@vue/cli-service': 'dist',
  '@11ty/eleventy': '_site',
  gatsby: 'public',
  parcel: 'dist',
}

export const FRAMEWORKS: readonly Framework[] = [
  {
    name: 'Rails',
    language: ruby,
    libraries: ['rails', 'railties'],
    plan(project, draft) {
      const gems = ruby.libraries(project)
      const hasAssets = project.has('app/assets')
      const production = /^production:[^]*/m.exec(project.text('config/database.yml'))?.[0] ?? ''
      const files = [...production.matchAll(/^\s*database:\s*(\S+\.sqlite3)/gm)].map(
        ([, path = '']) => path,
      )
      const hasUploads = project.search(/has_(one|many)_attached|has_rich_text/).length > 0
      const isSqlite = gems.includes('sqlite3') && !gems.includes('pg') && !gems.includes('mysql2')
      const masterKey = project.text('config/master.key').trim()
      return {
        build: [
          node.isUsed(project) && node.install(project, []),
          hasAssets && 'bundle exec rails assets:precompile',
        ],
        web: {
          command: 'bundle exec puma --bind tcp://0.0.0.0:$PORT',
          assets: hasAssets ? 'public/assets' : undefined,
          ...(project.text('config/routes.rb').includes('rails/health')
            ? { ready: { http: '/up' } }
            : ANY_PAGE),
        },
        migration: project.has('config/database.yml') ? 'bundle exec rails db:prepare' : undefined,
        env: {
          RAILS_ENV: 'production',
          RAILS_LOG_TO_STDOUT: '1',
          RAILS_SERVE_STATIC_FILES: '1',
          SECRET_KEY_BASE: draft.secret('SECRET_KEY_BASE'),
          RAILS_MASTER_KEY: masterKey ? draft.secret('RAILS_MASTER_KEY', masterKey) : undefined,
        },
        data:
          isSqlite || hasUploads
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
    plan(project, draft) {
      const driver = /^DB_CONNECTION=(\w+)/m.exec(project.text('.env.example'))?.[1] ?? 'sqlite'
      const database = driver === 'sqlite' ? driver : driver === 'pgsql' ? 'postgres' : 'mysql'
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
          ready: project.text('bootstrap/app.php').includes("'/up'") ? { http: '/up' } : undefined,
        },
        migration: `${database === 'sqlite' ? 'touch "$DB_DATABASE" && ' : ''}php artisan migrate --force`,
        env: {
          APP_ENV: 'production',
          APP_KEY: draft.secret('APP_KEY', `base64:${draft.newKey('base64')}`),
          LOG_CHANNEL: 'stderr',
          DB_CONNECTION: driver,
          DB_DATABASE: database === 'sqlite' ? '${DATA_DIR}/database.sqlite' : undefined,
        },
        database,
        data: ['storage/app', 'storage/framework/sessions'],
        publicData: ['storage/app/public'],
        workers: {
          queue: project.search(/implements .*ShouldQueue/).length > 0 && 'php artisan queue:work',
        },
      }
    },
  },
  {
    name: 'Django',
    language: python,
    libraries: ['django'],
    plan(project, { site }) {
      const [settings] = project.search(
        /^(?:WSGI_APPLICATION|ROOT_URLCONF)\s*=\s*["']([\w.]+)\.(?:wsgi|urls)/m,
      )
      if (settings === undefined || !project.has('manage.py')) return undefined
      const values = (name: string) =>
        project
          .search(new RegExp(`^\\s*${name}\\s*=\\s*(\\[[^\\]]*\\]|.*)`, 'm'))
          .map(({ match }) => match[1] ?? '')
      const folderOf = (name: string) =>
        /BASE_DIR\W+([\w/.-]+?)\/?["']/.exec(values(name)[0] ?? '')?.[1] ??
        /^["']([\w-]+)\/?["']/.exec(values(name)[0] ?? '')?.[1]
      const [folder, media] = [folderOf('STATIC_ROOT'), folderOf('MEDIA_ROOT')]
      const servesFiles = project.search(/whitenoise|django_heroku/i).length > 0
      const collects = values('STATIC_ROOT').length > 0 || servesFiles
      const path = /^["']\/?([\w/-]+?)\/?["']/.exec(values('STATIC_URL')[0] ?? '')?.[1]
      const isAllowed = (value: string) =>
        !value.startsWith('[') || /["']\*["']|env/.test(value) || value.includes(site.hostname)
      const hasUploads = project.search(/models\.(File|Image)Field/).length > 0
      const [sqlite] = project.search(/BASE_DIR\W+([\w/.-]+\.(?:sqlite3?|db))["']/)
      const hasServer =
        project.search(/backends\.(postgres|mysql)|dj_database_url|env\.db|DATABASE_URL/).length > 0 &&
        python.libraries(project).some(name => /^(psycopg|mysqlclient)/.test(name))
      return {
        libraries: ['gunicorn'],
        build: [collects && 'python manage.py collectstatic --noinput'],
        web: {
          command: `${GUNICORN} ${settings.match[1]}.wsgi`,
          assets: servesFiles ? folder : undefined,
          ...ANY_PAGE,
        },
        migration: 'python manage.py migrate --noinput',
        data:
          hasServer || sqlite
            ? [!hasServer && sqlite?.match[1], hasUploads && media].filter(
                each => typeof each === 'string',
              )
            : undefined,
        database: hasServer ? undefined : 'sqlite',
        files: !servesFiles && folder && path ? { static: folder, path: `/${path}` } : undefined,
        workers: celeryOf(project),
        problems: [
          !values('ALLOWED_HOSTS').some(isAllowed) &&
            `In ${settings.file}, write: ALLOWED_HOSTS = ['${site.hostname}']. Django refuses all other names`,
          values('DEBUG').length > 0 &&
            values('DEBUG').every(value => value.startsWith('True')) &&
            `In ${settings.file}, write: DEBUG = False. Otherwise each visitor can see your code and settings`,
          !collects &&
            project.search(/django\.contrib\.staticfiles/).length > 0 &&
            `In ${settings.file}, write: STATIC_ROOT = f'{BASE_DIR}/staticfiles'. Otherwise pages have no styles`,
        ],
      }
    },
  },
  {
    name: 'FastAPI',
    language: python,
    libraries: ['fastapi', 'starlette'],
    isBackend: true,
    plan(project) {
      const target = pythonTargetOf(project, 'FastAPI|Starlette')
      const factory = target?.endsWith('()') ? '--factory ' : ''
      const command = `uvicorn --host 0.0.0.0 --port $PORT --forwarded-allow-ips '*' ${factory}${target?.replace('()', '')}`
      const migration = project.has('alembic.ini') ? 'alembic upgrade head' : undefined
      return target === undefined
        ? undefined
        : {
            libraries: ['uvicorn'],
            web: { command, ...ANY_PAGE },
            migration,
            workers: celeryOf(project),
          }
    },
  },
  {
    name: 'Flask',
    language: python,
    libraries: ['flask'],
    isBackend: true,
    plan(project) {
      const target = pythonTargetOf(project, 'Flask')
      const migration = project.has('migrations/env.py')
        ? `flask --app '${target}' db upgrade`
        : undefined
      // Flask-SocketIO keeps its clients in one process.
      const server = python.libraries(project).includes('flask-socketio')
        ? GUNICORN.replace('2 --threads 16', '1 --threads 100')
        : GUNICORN
      return target === undefined
        ? undefined
        : {
            libraries: ['gunicorn'],
            web: { command: `${server} '${target}'`, ...ANY_PAGE },
            migration,
            workers: celeryOf(project),
          }
    },
  },
  {
    name: 'Go',
    language: go,
    isBackend: true,
    plan(project) {
      const folders = project.search(/^func main\(\)/m).map(({ file }) => posix.dirname(file))
      const main = folders.find(folder => /^\.$|(server|web|api)$/.test(folder)) ?? folders[0]
      const build = [`go build -o bin/server ${main === '.' ? main : `./${main}`}`]
      return main === undefined ? undefined : { build, web: { command: 'bin/server', ...ANY_PAGE } }
    },
  },
  {
    name: 'Next.js',
    language: node,
    libraries: ['next'],
    plan(project) {
      const isStatic = /^\s*output:\s*["']export/m.test(configOf(project, 'next'))
      // A start script that only calls Next.js often has a port or an address for development.
      const isOwn = /^(node|tsx) (?!\.next)/.test(project.manifest.scripts?.['start'] ?? '')
      const command = isOwn ? scriptCommand(project, 'start') : 'next start'
      return nodePlan(project, isStatic ? { static: 'out' } : { command, assets: '.next/static' })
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
      if (isStatic) return nodePlan(project, { static: '.output/public' })
      // Nuxt serves only the files that its build has listed, so a page of the release before would miss its scripts.
      const folder = '.output/public/_nuxt'
      const isElsewhere = /buildAssetsDir|cdnURL|app:\s*\{[^}]*baseURL/.test(configOf(project, 'nuxt'))
      return {
        ...nodePlan(project, { command: 'node .output/server/index.mjs' }),
        files: isElsewhere ? undefined : { static: folder, assets: folder, path: '/_nuxt' },
      }
    },
  },
  {
    name: 'SvelteKit',
    language: node,
    libraries: ['@sveltejs/kit'],
    plan(project, { site }) {
      const adapter = /^import .*["']@sveltejs\/adapter-(\w+)/m.exec(
        configOf(project, 'svelte') + configOf(project, 'vite'),
      )?.[1]
      if (adapter === 'static') return nodePlan(project, { static: 'build' })
      return {
        ...nodePlan(project, { command: 'node build', assets: 'build/client/_app/immutable' }),
        // This variable makes adapter-auto choose adapter-node.
        env: {
          ORIGIN: site.origin,
          ADDRESS_HEADER: 'x-forwarded-for',
          GCP_BUILDPACKS: adapter === 'auto' ? '1' : undefined,
        },
        problems: [
          adapter !== 'auto' &&
            adapter !== 'node' &&
            'Change the adapter of SvelteKit to @sveltejs/adapter-node',
        ],
      }
    },
  },
  {
    name: 'Astro',
    language: node,
    libraries: ['astro'],
    plan(project) {
      const config = configOf(project, 'astro')
      if (!/^\s*adapter:/m.test(config)) return nodePlan(project, { static: 'dist' })
      const isStandalone = config.includes('@astrojs/node') && config.includes('standalone')
      return {
        ...nodePlan(project, { command: 'node dist/server/entry.mjs', assets: 'dist/client/_astro' }),
        env: { HOST: '0.0.0.0' },
        problems: [
          !isStandalone &&
            'Astro needs the adapter for Node, in the mode standalone. Run: npx astro add node',
        ],
      }
    },
  },
  {
    name: 'a Node server',
    language: node,
    libraries: NODE_SERVERS,
    isBackend: true,
    plan: nodeServerPlan,
  },
  {
    name: 'Vite',
    language: node,
    libraries: ['vite'],
    plan(project) {
      const folder =
        /outDir:\s*["'](?:\.\/)?(\w[\w/.-]*)["']/.exec(configOf(project, 'vite'))?.[1] ?? 'dist'
      return project.has('index.html') ? nodePlan(project, { static: folder }) : undefined
    },
  },
  {
    name: 'a static site',
    language: node,
    libraries: Object.keys(SITE_FOLDERS),
    plan: project =>
      nodePlan(project, {
        static: node.libraries(project).flatMap(name => SITE_FOLDERS[name] ?? [])[0],
      }),
  },
  {
    name: 'PHP',
    language: php,
    plan(project) {
      const index = project.first('public/index.php', 'web/index.php', 'index.php')
      if (index === undefined) return undefined
      const web = { php: posix.dirname(index) }
      return { web, ...wordPressDataOf(project, web.php) }
    },
  },
  { name: 'Node', language: node, isBackend: true, plan: nodeServerPlan },
  {
    name: 'a static site',
    language: html,
    plan: project =>
      project.manifest.scripts?.['build']
        ? undefined
        : { web: { static: project.has('index.html') ? '.' : 'public' } },
  },
]

/** Plugins and themes that the repository has are code, which each deploy must renew. WordPress installs the others. */
function wordPressDataOf(project: Project, root: string): Partial<Plan> {
  if (!project.has(posix.join(root, 'wp-load.php'))) return {}
  const pathOf = (name: string) => posix.join(root, 'wp-content', name)
  const installed = ['plugins', 'themes']
    .map(pathOf)
    .filter(path => project.list(path).every(name => /^(\.|index\.php$)/.test(name)))
  return {
    data: [pathOf('uploads'), ...installed],
    executableData: installed.length > 0 ? installed : undefined,
  }
}

function configOf(project: Project, tool: string): string {
  return project.text(
    ...['js', 'mjs', 'ts', 'mts', 'cjs'].map(extension => `${tool}.config.${extension}`),
  )
}

/** Adds the build and the migration, which each Node application has in the same place. */
function nodePlan(project: Project, web: Service): Plan {
  const { scripts = {} } = project.manifest
  const hasPrisma = node.libraries(project).includes('prisma')
  const script = ['migrate:deploy', 'db:migrate', 'migrate'].find(
    name => scripts[name] && !/\bdev\b/.test(scripts[name]),
  )
  const ofPrisma = project.has('prisma/migrations') ? 'prisma migrate deploy' : 'prisma db push'
  return {
    build: [hasPrisma && 'prisma generate', scripts['build'] && scriptCommand(project, 'build')],
    web,
    migration:
      'static' in web ? undefined : hasPrisma ? ofPrisma : script && scriptCommand(project, script),
  }
}

function nodeServerPlan(project: Project): Plan | undefined {
  const { scripts = {}, main = '' } = project.manifest
  const script = ['start:prod', 'start', 'server'].find(name => scripts[name])
  const line = scripts[script ?? ''] ?? ''
  // These are servers for development. Watchers only need to be left out.
  const isForDevelopment =
    /^(vite|react-scripts|vue-cli-service|ng |parcel|webpack|concurrently|live-server|http-server|serve\b|npx )/.test(
      line,
    )
  const watched = /^nodemon ([\w./-]+)(?<!\.ts)$/.exec(line)?.[1]
  const files = [
    main,
    ...['server', 'index', 'app', 'main'].flatMap(name => [
      `${name}.js`,
      `${name}.mjs`,
      `src/${name}.js`,
    ]),
  ]
  const file = watched ?? files.find(name => name && /\blisten\(|\bserve\(/.test(project.text(name)))
  const command =
    script && !isForDevelopment && !watched ? scriptCommand(project, script) : file && `node ${file}`
  return command === undefined ? undefined : nodePlan(project, { command, ...ANY_PAGE })
}

/** Finds the object of a Python application, or the function that makes it. @returns a text such as `shop.main:app` */
function pythonTargetOf(project: Project, classes: string): string | undefined {
  const [object] = project.search(
    new RegExp(
      `^(\\w+)(?::\\s*\\w+)?\\s*=\\s*(?:\\w+\\.)?(?:${classes}|create_app|get_application)\\(`,
      'm',
    ),
  )
  const [factory] = project.search(/^def (create_app|make_app)\(/m)
  const found = object ?? factory
  return found && `${moduleOf(found.file)}:${found.match[1]}${object ? '' : '()'}`
}

function celeryOf(project: Project): NonNullable<Plan['workers']> {
  const [app] = project.search(/^\w+\s*=\s*Celery\(/m)
  const celery = app && shell`celery --app ${moduleOf(app.file)}`
  const hasTimes = project.search(/beat_schedule|django_celery_beat/i).length > 0
  return { worker: celery && `${celery} worker`, beat: hasTimes && celery && `${celery} beat` }
}

function moduleOf(file: string): string {
  return file.replace(/(\/__init__)?\.py$/, '').replaceAll('/', '.')
}
