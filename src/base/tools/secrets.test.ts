import { expect, test } from 'vitest'
import { hideSecrets, hideSecretsInJson, isSecretSetting } from './secrets.ts'

test.each([
  'DATABASE_URL=postgres://shop:PLANTED@10.0.0.5/shop',
  'Error: connect failed: redis://:PLANTED@cache:6379',
  'PGPASSWORD=PLANTED psql -h db',
  'GET /hook?token=PLANTED&x=1',
  'node app.js --db-password PLANTED --port 3000',
  'serf agent -encrypt PLANTED -node a',
  'installed the key PLANTEDPLANTEDPLANTEDPLANTEDPLANTEDPLANTEDP= on 3 nodes',
  '    dynamic-cookie-key PLANTED',
  'set dynamic-cookie-key backend web PLANTED',
  '    stats auth admin:PLANTED # balancer.extra.stats',
  '  user joe insecure-password PLANTED',
  '+ user joe password $5$PLANTED groups admins',
  'http-request set-header Authorization "Basic PLANTED" if { path / }',
  'http-check send meth GET uri / hdr X-Api-Key PLANTED',
  'http-request deny unless { req.hdr(x-api-key) -m str PLANTED }',
  'tcp-check send AUTH\\ PLANTED\\r\\n',
  'http-request deny unless { http_auth_bearer,jwt_verify(txn.alg,"PLANTED") -m int 1 }',
  'setenv DB_PASSWORD "PLANTED WORD"',
])('the secret is masked in: %s', text => {
  expect(hideSecrets(text)).not.toContain('PLANTED')
  expect(hideSecretsInJson(JSON.stringify([{ text }]))).not.toContain('PLANTED')
  expect(hideSecrets(hideSecrets(text))).toBe(hideSecrets(text))
})

test.each([
  'service token-api: it was started again',
  'the password file /etc/haproxy/users is missing',
  'server slot1 10.0.0.1:3000 id 101 check weight 1 # web-1',
  'http-response set-header X-Frame-Options DENY',
  'http-request deny if { req.hdr(host) -m str a.org }',
  'https://github.com/haproxy/haproxy/issues/1?page=2',
  'user haproxy',
  "give the agent's key with -rpc-auth or in SERF_RPC_AUTH",
  'frontend muster-stats: stats auth changed',
])('nothing is masked in: %s', text => {
  expect(hideSecrets(text)).toBe(text)
})

test('a changed secret is marked as new without revealing its value', () => {
  const line = (key: string) => `cookie SRV insert\ndynamic-cookie-key ${key}\nserver a 10.0.0.1:80`
  expect(hideSecrets(line('old'), line('old'))).toBe(line('***'))
  expect(hideSecrets(line('new'), line('old'))).toBe(line('***new***'))
})

test('settings that contain secrets are recognized by their names', () => {
  const secret = [
    'cluster.encrypt',
    'cluster.rpc_auth',
    'services.web.env.PORT',
    'balancer.pools.web.sticky.key',
  ]
  expect([...secret, 'balancer.data.shop.password'].filter(isSecretSetting)).toHaveLength(5)
  expect(['cluster.keyring', 'services.token-api.port'].filter(isSecretSetting)).toEqual([])
})

test('a long string that is full of secret-like patterns does not hang the agent', () => {
  const text = '://user a tcp-check send password token x\n'.repeat(20_000)
  expect(hideSecrets(text)).toContain('tcp-check')
  const noSpaces = '://password-token.'.repeat(50_000)
  expect(hideSecrets(noSpaces)).toBe(noSpaces)
})

test("a container's environment variables and basic_auth passwords also count as secrets", () => {
  expect(isSecretSetting('services.web.environment.DATABASE_URL')).toBe(true)
  expect(isSecretSetting('balancer.pools.web.basic_auth.alice')).toBe(true)
})
