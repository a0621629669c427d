/**
 * The dashboard, which runs in the browser. It only displays what the agent reports, and makes no
 * health assessments of its own. `scripts/build.mjs` bundles this script and `page.css` into a single
 * file.
 */
import { render } from 'preact'
import { followAddress, followPast } from './drivers/address.ts'
import { followCharts, followDetails } from './drivers/polling.ts'
import { followAgent } from './drivers/stream.ts'
import { followTab } from './drivers/tab.ts'
import { Page } from './views/page.tsx'

followTab()
render(<Page />, document.body)
await followAddress()
followPast()
followAgent()
followCharts()
followDetails()
