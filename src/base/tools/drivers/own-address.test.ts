import { expect, test } from 'vitest'
import { listStableIpv6Addresses } from './own-address.ts'

test("temporary and deprecated IPv6 addresses aren't considered stable enough for DNS", () => {
  const table = [
    '20010db80002000050975d6df96d6e63 02 40 00 01     eth0',
    '20010db8000100000000000000000011 02 40 00 a0     eth0',
    '20010db8000200000000000000000012 02 40 00 80     eth0',
    '20010db8000200000000000000000050 01 80 00 80       lo',
    'fe800000000000000000000000000001 02 40 20 80     eth0',
  ]
  expect(listStableIpv6Addresses(`${table.join('\n')}\n`)).toEqual(['2001:db8:2::12'])
})
