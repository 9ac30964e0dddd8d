import { once } from 'node:events'
import { createServer, type Server } from 'node:http'
import type { AddressInfo } from 'node:net'
import { afterEach, describe, expect, it } from 'vitest'
import { RegistryClient } from '../../../src/runtime/images/registry.ts'
import { deadline } from '../../../src/util/deadline.ts'

let server: Server | undefined

afterEach(() => {
  server?.closeAllConnections()
  server?.close()
})

describe('registry token authentication', () => {
  it.each([['no JSON'], ['null'], ['{"token":5}'], ['{"token":"two\\nlines"}'], ['{"token":""}']])(
    'rejects the response %s',
    async body => {
      server = createServer((request, response) => {
        if (request.url?.startsWith('/token') === true) response.end(body)
        else response.writeHead(401, { 'www-authenticate': `Bearer realm="http://${host}/token"` }).end()
      }).listen(0, '127.0.0.1')
      await once(server, 'listening')
      const host = `127.0.0.1:${(server.address() as AddressInfo).port}`
      const asked = new RegistryClient(host).manifest(
        { registry: host, repository: 'app', tag: '1' },
        '1',
        deadline(60_000)
      )
      await expect(asked).rejects.toMatchObject({
        code: 'NS_E_UNREACHABLE',
        message: expect.stringContaining('no token') as string
      })
    }
  )
})
