import { execFileSync } from 'node:child_process'
import { expect, test } from 'vitest'

const PROGRAM = `
  import { buildEnterScript } from '${import.meta.dirname}/host-view.ts'
  const view = { applicationDirectory: '/srv/app', own: {}, hostPaths: [], isReadOnly: true }
  console.log(buildEnterScript({ ...view, inherited: process.env }))`

test("a process sees the certificates that the host's variables name, but nothing beside them", {
  tags: 'root',
}, () => {
  const script = `mount -t tmpfs -o mode=755 tmpfs /srv; cd /srv
    mkdir -p app/current pki/all java; mkdir -m 777 open
    touch pki/root.crt pki/key pki/all/a.0 java/cacerts open/ca.crt; ln -s pki/root.crt link.crt; cd "$OLDPWD"
    export NODE_EXTRA_CA_CERTS=/srv/link.crt SSL_CERT_DIR=/etc/ssl:/srv/pki/all PIP_CERT=/srv/open/ca.crt
    export MAVEN_OPTS='-Djavax.net.ssl.trustStore=/srv/java/cacerts -Dkey=/srv/pki/key'
    sh -ec "$(node --import tsx --input-type=module -e "$0")" - find -L /srv -type f`
  const output = execFileSync('unshare', ['--mount', 'sh', '-ec', script, PROGRAM], {
    encoding: 'utf8',
  })
  expect(output.trim().split('\n').sort()).toEqual([
    '/srv/java/cacerts',
    '/srv/link.crt',
    '/srv/pki/all/a.0',
    '/srv/pki/root.crt',
  ])
})
