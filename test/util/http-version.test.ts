import { once } from 'node:events'
import { createSecureServer } from 'node:http2'
import type { AddressInfo } from 'node:net'
import { fetch } from 'undici'
import { expect, it, onTestFinished } from 'vitest'
import { boundedDispatcher } from '../../src/util/http/http-client.ts'
import { throttledConnector } from '../../src/util/http/tls-throttle.ts'
import { selfSignedCertificate } from '../support/certificate.ts'

it('uses HTTP/1.1 with an untrusted server that prefers HTTP/2, whose framing has no limits here', async () => {
  const pem = selfSignedCertificate()
  const server = createSecureServer({ cert: pem, key: pem, allowHTTP1: true }, (request, response) => {
    response.end(request.httpVersion)
  })
  await once(server.listen(0, '127.0.0.1'), 'listening')
  onTestFinished(() => void server.close())
  const trust: object = { ca: pem }
  const dispatcher = boundedDispatcher({ connect: throttledConnector(trust) })
  onTestFinished(async () => await dispatcher.destroy())

  const response = await fetch(`https://127.0.0.1:${(server.address() as AddressInfo).port}`, { dispatcher })
  expect(await response.text()).toBe('1.1')
})
