import type { IncomingMessage } from 'node:http'
import { expect, it } from 'vitest'
import { clientOf } from '../../src/api/lab-page/clients.ts'
import { trustedProxies } from '../../src/api/trusted-proxies.ts'

const isProxy = trustedProxies('127.0.0.1, 198.51.100.0/24,2001:db8::/32')

it.each([
  ['::ffff:127.0.0.1', '11.0.0.1, 198.51.100.7', '11.0.0.1', false],
  ['127.0.0.1', '11.0.0.1, 2001:db8::9, ::ffff:198.51.100.200', '11.0.0.1', false],
  ['127.0.0.1', '11.0.0.9, 198.51.100.3, 11.0.0.1, 198.51.100.7', '11.0.0.1', true],
  ['127.0.0.1', '11.0.0.1, 203.0.113.7', '203.0.113.7', true],
  ['127.0.0.1', 'unknown, 198.51.100.7', '198.51.100.7', false],
  ['127.0.0.1', '11.0.0.1:50123, [2001:db8::9]:443, [2001:db8::7]', '11.0.0.1', false],
  ['127.0.0.1', undefined, '127.0.0.1', false],
  ['11.0.0.1', '11.0.0.9', '11.0.0.1', false]
])('finds the client of a request from %s that was forwarded for %s', (remoteAddress, forwarded, ip, hasMoreHops) => {
  const request = { socket: { remoteAddress }, headers: { 'x-forwarded-for': forwarded } } as unknown as IncomingMessage
  expect(clientOf(request, isProxy)).toEqual({ ip, hasMoreHops })
})

it.each(['', 'proxy.example', '10.0.0.0/33', '0.0.0.0/0', '10.0.0.1,'])('refuses the proxies "%s"', list => {
  expect(() => trustedProxies(list)).toThrow(expect.objectContaining({ code: 'NS_E_CONFIG' }))
})
