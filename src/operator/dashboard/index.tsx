/**
 * The dashboard, which runs in a browser. It shows what the agent reports, and judges nothing itself.
 * `scripts/build.mjs` makes one file of this script and `page.css`.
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
