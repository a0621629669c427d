import { type Plot, scalesOf } from './plot.ts'

const WIDTH = 720
const HEIGHT = 300
const LEFT = 70
const RIGHT = 20
const TOP = 48
const BOTTOM = 74
/**
 * Colours that most colour-blind people can distinguish (Okabe and Ito). They are also visible
 * on a dark page.
 */
const COLOURS = [
  '#0072b2',
  '#d55e00',
  '#009e73',
  '#cc79a7',
  '#e69f00',
  '#56b4e9',
  '#8c6d1f',
  '#7f7f7f',
] as const

/** Text and grid follow the reader's light or dark mode. The SVG loads no other files. */
const STYLE = `text{font:12px system-ui,sans-serif;fill:#24292f}.title{font-weight:600;font-size:14px}
.grid{stroke:#d0d7de;stroke-width:1}.line{fill:none;stroke-width:2;stroke-linejoin:round}
.page{fill:#fff}@media (prefers-color-scheme:dark){text{fill:#e6edf3}.grid{stroke:#3d444d}.page{fill:#0d1117}}`

/** Draws all plots in one SVG, one below the other. */
export function plotSvg(plots: readonly Plot[]): string {
  const height = plots.length * HEIGHT
  const body = plots.map(
    (plot, i) => `<g transform="translate(0 ${i * HEIGHT})">\n${plotElements(plot)}\n</g>`,
  )
  return [
    `<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 ${WIDTH} ${height}" width="${WIDTH}" height="${height}" role="img">`,
    `<title>${escaped(plots.map(({ title }) => title).join('; '))}</title>`,
    `<style>${STYLE}</style>`,
    `<rect class="page" width="${WIDTH}" height="${height}"/>`,
    ...body,
    '</svg>\n',
  ].join('\n')
}

function plotElements(plot: Plot): string {
  const { x, y } = scalesOf(plot)
  const toX = (at: number) => tenths(LEFT + at * (WIDTH - LEFT - RIGHT))
  const toY = (at: number) => tenths(HEIGHT - BOTTOM - at * (HEIGHT - TOP - BOTTOM))
  const lines = [
    text(LEFT, 20, plot.title, 'class="title"'),
    text(LEFT, TOP - 10, y.label, 'opacity="0.7"'),
  ]
  for (const { at, text: mark } of y.marks) {
    lines.push(`<path class="grid" d="M${LEFT} ${toY(at)}H${WIDTH - RIGHT}"/>`)
    lines.push(text(LEFT - 8, toY(at) + 4, mark, 'text-anchor="end"'))
  }
  for (const { at, text: mark } of x.marks)
    lines.push(text(toX(at), HEIGHT - BOTTOM + 18, mark, 'text-anchor="middle"'))
  lines.push(text(WIDTH - RIGHT, HEIGHT - BOTTOM + 36, x.label, 'text-anchor="end" opacity="0.7"'))
  for (const [i, { points }] of [...plot.series.entries()].toReversed()) {
    const colour = COLOURS[i % COLOURS.length] as string
    const path = points.map(([px, py]) => `${toX(x.at(px))} ${toY(y.at(py))}`).join('L')
    if (path !== '') lines.push(`<path class="line" stroke="${colour}" d="M${path}"/>`)
    if (points.length <= DOTS_MAX)
      lines.push(
        dots(
          points.map(([px, py]) => [toX(x.at(px)), toY(y.at(py))]),
          colour,
        ),
      )
  }
  if (plot.series.length > 1) lines.push(legend(plot))
  return lines.join('\n')
}

/** A series with more points than this has no dots, only a line. */
const DOTS_MAX = 12

function dots(points: readonly (readonly number[])[], colour: string): string {
  return points.map(([x, y]) => `<circle cx="${x}" cy="${y}" r="3.5" fill="${colour}"/>`).join('')
}

/**
 * The space for a sign in the legend, and for each letter of its name. Enough for any usual
 * font.
 */
const SIGN_WIDTH = 30
const LETTER_WIDTH = 6.4

function legend({ series }: Plot): string {
  const y = HEIGHT - 16
  let x = LEFT
  const entries = series.map(({ name }, i) => {
    const sign = `<rect x="${tenths(x)}" y="${y - 9}" width="10" height="10" rx="2" fill="${COLOURS[i % COLOURS.length]}"/>`
    const entry = `${sign}${text(tenths(x + 15), y, name, '')}`
    x += SIGN_WIDTH + LETTER_WIDTH * name.length
    return entry
  })
  return entries.join('')
}

function text(x: number, y: number, content: string, attributes: string): string {
  return `<text x="${x}" y="${y}" ${attributes}>${escaped(content)}</text>`
}

const tenths = (value: number) => Math.round(value * 10) / 10

function escaped(content: string): string {
  return content
    .replaceAll('&', '&amp;')
    .replaceAll('<', '&lt;')
    .replaceAll('>', '&gt;')
    .replaceAll('"', '&quot;')
}
