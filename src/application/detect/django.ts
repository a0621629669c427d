/**
 * Detects Django projects. Django's settings are Python code, so their values can't be determined by
 * reading the files. Instead, Muster generates a small settings module that overrides them, and lets
 * Django check the result.
 */
import { posix } from 'node:path'
import type { DraftConfig, Service } from './draft.ts'
import type { AppRequirements, Plan } from './plan.ts'
import { findCeleryWorker, GUNICORN, python } from './languages.ts'
import type { Project } from './project.ts'

/**
 * A shell command that fails, and shows Django's own warning, if `SECRET_KEY` is weak, `DEBUG` is on or
 * `ALLOWED_HOSTS` is empty.
 */
const DEPLOY_CHECK_COMMAND =
  "if python manage.py check --deploy 2>&1 | grep -E 'security.W0(09|18|20)'; then echo 'Stopped before any migration, because these Django settings are unsafe in production.'; exit 1; fi"

export function planDjango(project: Project): Plan | undefined {
  const [manage] = project.findPaths(/^([\w-]+\/)?manage\.py$/)
  if (manage === undefined || !/django/i.test(project.readText(manage))) return undefined
  const directory = posix.dirname(manage)
  const code = project.forDirectory(directory)
  const [wsgi = 'wsgi.py'] = code.findPaths(/(^|\/)wsgi\.py$/)
  const module = wsgi.replace(/\.py$/, '').replaceAll('/', '.')
  const libraries = python.libraries(project)
  const models = code.findPaths(/^[\w/]+\/models\.py$/).map(path => posix.basename(posix.dirname(path)))
  const unmigrated = code.findPaths(/migrations\/\d/).length > 0 ? [] : models
  const withManagePath = (command: string) => command.replace('manage.py', manage)
  return {
    libraries: ['gunicorn', 'whitenoise'],
    build: [
      ...(unmigrated.length > 0 ? [`python manage.py makemigrations ${unmigrated.join(' ')}`] : []),
      'python manage.py collectstatic --noinput',
      DEPLOY_CHECK_COMMAND,
    ].map(withManagePath),
    buildComment: `The last step fails if DEBUG is on, SECRET_KEY is weak or ALLOWED_HOSTS is empty.${unmigrated.length > 0 ? ' Commit your migrations before you change a model, because makemigrations starts from scratch in each build.' : ''}`,
    web: {
      command: libraries.includes('daphne')
        ? `daphne --bind 0.0.0.0 --port $PORT ${module.replace(/wsgi$/, 'asgi')}:application`
        : `${GUNICORN} ${module}`,
      ready: { tcp: true },
    },
    migration: withManagePath('python manage.py migrate --noinput'),
    check: withManagePath(DEPLOY_CHECK_COMMAND),
    env: directory === '.' ? {} : { PYTHONPATH: directory },
    variables: { SECRET_KEY: { value: '' }, ALLOWED_HOSTS: { value: '' } },
    databaseVariables: kind => (kind === 'file' || kind === 'none' ? {} : { DATABASE_URL: '' }),
    data: kind => (kind === 'file' ? [posix.join(directory, 'db.sqlite3')] : []),
    workers: findCeleryWorker(code),
    finish: (service, needs, draft) =>
      addProductionSettings(project, directory, wsgi, service, needs, draft),
  }
}

/**
 * Generates `muster_settings.py`, which overrides the project's Django settings for production, and
 * sets up static files and uploads.
 */
async function addProductionSettings(
  project: Project,
  directory: string,
  wsgi: string,
  service: Service,
  { database, env }: AppRequirements,
  draft: DraftConfig,
): Promise<void> {
  const code = project.forDirectory(directory)
  const named = /DJANGO_SETTINGS_MODULE["'\]]+\s*[,=]\s*["']([\w.]+)/.exec(
    code.readText(wsgi, 'manage.py'),
  )?.[1]
  const others = code
    .findPaths(named ? /settings[/_]prod\w*\.py$/ : /(^|\/)settings([/_](prod\w*|base))?\.py$/)
    .sort((a, b) => Number(b.includes('prod')) - Number(a.includes('prod')))
    .map(path => path.slice(0, -3).replaceAll('/', '.'))
  const settings = await draft.ask(
    {
      text: "Which Python module contains Django's production settings? Muster can't tell from the repository.",
      default: others[0] ?? named ?? '',
      check: text =>
        /^[\w.]+$/.test(text) ? undefined : 'Enter a module name such as mysite.settings',
    },
    named === undefined || others.some(other => other !== named),
  )
  const hasUploads = code.has('media') || python.libraries(project).includes('pillow')
  const choices = {
    public: 'Yes, public files such as profile pictures, which anyone can download',
    private: "Yes, but they are private. Links to /media won't work",
    no: 'No',
  }
  const uploads = await draft.ask(
    {
      text: "Django doesn't serve uploads in production, but Muster can. Do users upload files?",
      choices,
      default: hasUploads ? 'private' : 'no',
    },
    hasUploads,
  )
  const media = posix.join(directory, 'media')
  if (uploads !== 'no')
    service['data'] = [...new Set([...(Array.isArray(service['data']) ? service['data'] : []), media])]
  if (uploads === 'public')
    draft.addService('media', {
      cwd: service['cwd'],
      static: media,
      data: [media],
      public_data: [media],
      domains: [`${draft.site.domain}/media`],
    })
  service['assets'] = 'collected-static'
  const path = posix.join(posix.dirname(wsgi), 'muster_settings.py')
  env['DJANGO_SETTINGS_MODULE'] = path.slice(0, -3).replaceAll('/', '.')
  const hasServer = database !== 'file' && database !== 'none'
  const lines = [
    '"""Production settings. `muster deploy` generated this file once, and you can edit it."""',
    `from ${settings} import *`,
    hasServer ? 'import os, re, urllib.parse' : 'import os, re',
    '',
    'DEBUG = False',
    "SECRET_KEY = os.environ['SECRET_KEY']",
    "ALLOWED_HOSTS = re.findall(r'[\\w.*-]+', os.environ['ALLOWED_HOSTS'])",
    "SECURE_PROXY_SSL_HEADER = ('HTTP_X_FORWARDED_PROTO', 'https')",
    "if os.path.isdir(globals().get('STATIC_ROOT') or ''):  # the repository has files there",
    "    STATICFILES_DIRS = [*globals().get('STATICFILES_DIRS', []), STATIC_ROOT]",
    "STATIC_ROOT = os.path.abspath('collected-static')",
    "if 'whitenoise.middleware.WhiteNoiseMiddleware' not in MIDDLEWARE:",
    "    MIDDLEWARE = ['whitenoise.middleware.WhiteNoiseMiddleware', *MIDDLEWARE]",
    "if 'LOGGING' not in globals():  # without DEBUG, Django only mails its errors",
    "    LOGGING = {'version': 1, 'disable_existing_loggers': False,",
    "               'handlers': {'log': {'class': 'logging.StreamHandler'}}, 'root': {'handlers': ['log']}}",
    uploads === 'no' ? [] : `MEDIA_ROOT = os.path.abspath('${media}')`,
    uploads === 'public' ? "MEDIA_URL = '/media/'" : [],
    hasServer ? DATABASE_SERVER_SETTINGS : [],
    database === 'file'
      ? [
          ...SQLITE_SETTINGS,
          `DATABASES['default']['NAME'] = os.path.abspath('${posix.join(directory, 'db.sqlite3')}')`,
        ]
      : [],
  ]
  draft.files[posix.join(code.path, path)] = `${lines.flat().join('\n')}\n`
}

const SQLITE_SETTINGS = [
  "if 'sqlite' not in DATABASES['default'].get('ENGINE', ''):",
  "    DATABASES['default'] = {'ENGINE': 'django.db.backends.sqlite3'}",
]
const DATABASE_SERVER_SETTINGS = [
  "url = urllib.parse.urlsplit(os.environ['DATABASE_URL'])",
  "engine = 'mysql' if url.scheme == 'mysql' else 'postgresql'",
  "if engine not in DATABASES['default'].get('ENGINE', ''):",
  "    DATABASES['default'] = {'ENGINE': f'django.db.backends.{engine}'}",
  "DATABASES['default'].update(HOST=url.hostname, PORT=url.port, NAME=url.path[1:], USER=url.username,",
  "                            PASSWORD=urllib.parse.unquote(url.password or ''), OPTIONS=dict(urllib.parse.parse_qsl(url.query)))",
]
