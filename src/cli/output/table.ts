import { printable } from '../../base/tools/index.ts'

/**
 * Cells longer than this don't widen their column, because a single long sentence would otherwise make
 * every row wrap.
 */
const COLUMN_WIDTH_MAX = 60

/**
 * Formats rows as aligned columns, separated by two spaces. The last cell of a row isn't padded.
 * @param paint adds color to a cell
 */
export function formatTable(
  rows: readonly (readonly string[])[],
  paint: (cell: string, column: number) => string = cell => cell,
): string {
  const widths: number[] = []
  for (const row of rows)
    for (const [column, cell] of row.entries())
      if (cell.length <= COLUMN_WIDTH_MAX) widths[column] = Math.max(widths[column] ?? 0, cell.length)
  const formatRow = (row: readonly string[]) =>
    row.map((cell, column) => {
      const width = column === row.length - 1 ? 0 : (widths[column] ?? 0)
      return paint(printable(cell).padEnd(width), column)
    })
  return rows.map(row => formatRow(row).join('  ')).join('\n')
}
