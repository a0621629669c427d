/**
 * Builds the manual as a site. The Markdown files are written to be read in the repository, so their links are relative
 * paths, and some lead out of `docs/`. This file turns those into the site's addresses.
 */
import { cpSync, existsSync, readFileSync, statSync } from 'node:fs'
import { join, posix, resolve } from 'node:path'
import { defineConfig, type MarkdownRenderer } from 'vitepress'

const ROOT = resolve(import.meta.dirname, '../..')
/** The files other than pages that the manual links to, such as example scripts. The site serves them as text. */
const linkedFiles = new Set<string>()

export default defineConfig({
  title: 'Muster',
  description: 'A self-configuring load balancer and deployment tool for web applications',
  srcDir: '..',
  srcExclude: ['test-logs/**', '**/dist*/**'],
  rewrites: pageOf,
  ignoreDeadLinks: 'localhostLinks', // the lab links to its own dashboard
  // The lines of a diagram must touch.
  head: [['style', {}, '.vp-doc .language-text code { line-height: 1.2 !important }']],
  markdown: {
    anchor: { slugify },
    attrs: { disable: true },
    config: markdown => {
      rewriteLinks(markdown)
      keepBracesInCode(markdown)
    },
  },
  themeConfig: {
    nav: [
      { text: 'Tutorial', link: '/tutorial/' },
      { text: 'Commands', link: '/reference/commands' },
      { text: 'Configuration', link: '/reference/configuration' },
    ],
    sidebar: readSidebar(),
    outline: [2, 3],
    search: {
      provider: 'local',
      options: {
        detailedView: true,
        miniSearch: {
          searchOptions: {
            // Someone who searches usually has a task, so guides come first, and the top of a page before its sections.
            boostDocument: (id: string, _: string, stored?: Record<string, unknown>) =>
              (id.includes('/guides/') ? 2 : /\/(decisions|internals|project)\//.test(id) ? 0.3 : 1) *
              (Array.isArray(stored?.['titles']) && stored['titles'].length === 0 ? 3 : 1),
          },
        },
      },
    },
  },
  // Vite looks for packages in `srcDir`, where the project's own node_modules has no Vue, and other versions of its dependencies.
  vite: { resolve: { alias: { vue: join(ROOT, 'docs/node_modules/vue') } }, ssr: { noExternal: true } },
  buildEnd({ outDir }) {
    for (const file of linkedFiles) cpSync(join(ROOT, file), join(outDir, 'files', `${file}.txt`))
  },
})

/** Maps the path of a Markdown file in the repository to its path in the site. */
function pageOf(file: string): string {
  const path = file.startsWith('docs/') ? file.slice('docs/'.length) : `project/${file.toLowerCase()}`
  return path.replace(/readme\.md$/i, 'index.md')
}

/** Returns the site's address for a relative link. @throws if its target doesn't exist, which fails the build */
function addressOf(link: string, page: string): string {
  const [path = '', anchor] = link.split('#')
  const target = path === '' ? page : posix.join(posix.dirname(page), path)
  const isDirectory = statSync(join(ROOT, target), { throwIfNoEntry: false })?.isDirectory()
  const file = isDirectory ? posix.join(target, 'README.md') : target
  if (!existsSync(join(ROOT, file))) throw new Error(`${page} has a dead link: ${link}`)
  if (!file.endsWith('.md')) {
    linkedFiles.add(file)
    return `/files/${file}.txt`
  }
  if (anchor !== undefined && !readAnchors(file).includes(anchor))
    throw new Error(`${page} links to a heading that doesn't exist: ${link}`)
  return `/${pageOf(file)}${anchor === undefined ? '' : `#${anchor}`}`
}

function rewriteLinks(markdown: MarkdownRenderer): void {
  markdown.core.ruler.push('repository-links', ({ tokens, env }) => {
    // The search index renders pages under their original paths, and the site under their rewritten ones.
    const page = posix.relative(ROOT, env.realPath ?? env.path ?? '')
    for (const token of tokens.flatMap(({ children }) => children ?? [])) {
      const link = token.type === 'link_open' ? token.attrGet('href') : null
      if (link === null || /^\w+:/.test(link) || token.attrGet('class') === 'header-anchor') continue
      token.attrSet('href', addressOf(decodeURI(link), page))
    }
  })
}

/** Vue would otherwise evaluate the braces of Handlebars templates. */
function keepBracesInCode(markdown: MarkdownRenderer): void {
  markdown.renderer.rules.code_inline = (tokens, index) =>
    `<code v-pre>${markdown.utils.escapeHtml(tokens[index]?.content ?? '')}</code>`
}

/** Gives a heading the same anchor as GitHub does. */
function slugify(heading: string): string {
  return heading
    .toLowerCase()
    .replace(/[^\p{L}\p{N}_ -]/gu, '')
    .replaceAll(' ', '-')
}

function readAnchors(file: string): string[] {
  const prose = readFileSync(join(ROOT, file), 'utf8').replace(/^ *```[^]*?^ *```$/gm, '')
  return [...prose.matchAll(/^#+ (.*)/gm)].map(([, heading = '']) => slugify(heading))
}

/** The sidebar is the table of contents in docs/README.md: its sections, and the link that begins each list item. */
function readSidebar() {
  const [, ...sections] = readFileSync(join(ROOT, 'docs/README.md'), 'utf8').split(/^## /m)
  return sections.map(section => ({
    text: section.slice(0, section.indexOf('\n')),
    collapsed: false,
    items: [...section.matchAll(/^- \[(.+?)\]\((.+?)\)/gm)].map(([, text = '', link = '']) => ({
      text: text.replaceAll('`', ''),
      link: addressOf(link, 'docs/README.md'),
    })),
  }))
}
