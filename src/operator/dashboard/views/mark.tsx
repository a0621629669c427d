import type { ReportServer } from '../../../cluster/api/index.ts'

const HALF = 'M8 2.7a5.3 5.3 0 1 0 0 10.6A5.3 5.3 0 0 0 8 2.7zm0 1.5a3.8 3.8 0 0 1 0 7.6z'

/**
 * The SVG path for each state. States are distinguished by shape, so that the dashboard is usable
 * without colors.
 */
export const SHAPES = {
  ready: 'M8 3a5 5 0 1 0 0 10A5 5 0 0 0 8 3z',
  drained: HALF,
  draining: HALF,
  out: 'M4 2.2l4 4 4-4L13.8 4l-4 4 4 4-1.8 1.8-4-4-4 4L2.2 12l4-4-4-4z',
  look: 'M8 2.5l6 11H2z',
  change: 'M8 4l4 4-4 4-4-4z',
}

/** Shows a state as a small icon, which can be recognized without its color. */
export function Mark({ shape }: { shape: keyof typeof SHAPES }) {
  return (
    <svg class={`mark ${shape}`} viewBox="0 0 16 16" width="16" height="16" aria-hidden="true">
      <path d={SHAPES[shape]} />
    </svg>
  )
}

export function chooseServerShape({ state, needsLook }: ReportServer): keyof typeof SHAPES {
  return state === 'ready' && needsLook ? 'look' : state
}
