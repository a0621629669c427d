/** Manages the browser tab's title, icon and color theme, and tracks whether the tab is visible. */
import { effect } from '@preact/signals'
import type { Status } from '../../../cluster/api/index.ts'
import { liveSummary } from '../summary.ts'
import { isDark, isVisible, liveReport } from '../state.ts'

const THEME_STORAGE_KEY = 'muster-theme'

/**
 * The tab's icon for each status. The icons differ in shape, so that color-blind users can tell them
 * apart.
 */
const ICONS: Record<Status, string> = {
  ok: '<circle cx="8" cy="8" r="6" fill="#3a86bf"/>',
  degraded: '<path d="M8 1l8 14H0z" fill="#e08a1e"/>',
  outage:
    '<path d="M0 0h16v16H0z" fill="#c4123f"/><path d="M4 4l8 8m0-8l-8 8" stroke="#fff" stroke-width="2"/>',
  unknown: '<circle cx="8" cy="8" r="5.5" fill="none" stroke="#888" stroke-width="2"/>',
}

/** Keeps `isVisible`, the color theme, and the tab's title and icon up to date. */
export function syncBrowserTab(): void {
  const updateVisibility = () => (isVisible.value = !document.hidden)
  document.addEventListener('visibilitychange', updateVisibility)
  updateVisibility()

  const system = matchMedia('(prefers-color-scheme: dark)')
  const updateTheme = () => {
    const theme = localStorage.getItem(THEME_STORAGE_KEY)
    isDark.value = theme === null ? system.matches : theme === 'dark'
  }
  system.addEventListener('change', updateTheme)
  updateTheme()
  effect(() => void (document.documentElement.dataset['theme'] = isDark.value ? 'dark' : 'light'))

  effect(() => {
    const { status, headline, alert } = liveSummary.value
    document.title = `${alert?.summary ?? (status === 'ok' ? status : headline)} · ${liveReport.value?.name ?? 'Muster'}`
    const icon = `<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 16 16">${ICONS[status]}</svg>`
    const href = `data:image/svg+xml,${encodeURIComponent(icon)}`
    const link = document.querySelector('link')
    if (link !== null && link.href !== href) link.href = href
  })
}

export function switchTheme(): void {
  isDark.value = !isDark.value
  localStorage.setItem(THEME_STORAGE_KEY, isDark.value ? 'dark' : 'light')
}
