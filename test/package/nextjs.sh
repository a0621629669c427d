#!/bin/sh
# sh test/package/nextjs.sh        (npm run test:slow -- nextjs)
#
# Runs test/package/nextjs.ts against the machines that deploy.sh boots. Requires root.
set -eu
cd "$(dirname "$0")/../.."

node --import tsx -e 'import("./test/harness/next-app.ts").then(app => app.downloadNextApp())'
DOWNLOADS=libatomic1 exec sh test/package/deploy.sh --as-root node --import tsx test/package/nextjs.ts
