/**
 * The dashboard, which runs in the browser. It only displays what the agent reports, and makes no
 * health assessments of its own. `scripts/build.mjs` bundles this script and `page.css` into a single
 * file.
 */
import { render } from 'preact'
import { ignoreRepeatedClicks } from './drivers/double-click.ts'
import { watchUrlFragment, watchSelectedTime } from './drivers/url-fragment.ts'
import { pollCharts, pollApplicationDetails } from './drivers/polling.ts'
import { subscribeToAgent } from './drivers/stream.ts'
import { syncBrowserTab } from './drivers/tab.ts'
import { Page } from './views/page.tsx'

syncBrowserTab()
ignoreRepeatedClicks()
render(<Page />, document.body)
await watchUrlFragment()
watchSelectedTime()
subscribeToAgent()
pollCharts()
pollApplicationDetails()
