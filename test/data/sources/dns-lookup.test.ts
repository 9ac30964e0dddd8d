import dns from 'node:dns'
import { syncBuiltinESMExports } from 'node:module'
import { expect, it, onTestFinished, vi } from 'vitest'
import { RegistryClient } from '../../../src/runtime/images/registry.ts'
import { openHttp } from '../../../src/data/sources/http.ts'
import { openConnections } from '../../../src/network/network-guard.ts'
import { deadline } from '../../../src/util/deadline.ts'
import { resolveUntrustedName } from '../../../src/util/http/name-lookup.ts'

/** Makes getaddrinfo hang until the test ends. Returns the requested names. */
function stallSystemResolver(): readonly string[] {
  const asked: string[] = []
  const waiting: (() => void)[] = []
  vi.spyOn(dns, 'lookup').mockImplementation(name => void asked.push(name))
  vi.spyOn(dns.promises, 'lookup').mockImplementation(async name => {
    asked.push(name)
    return await new Promise((_, reject) => {
      waiting.push(() => reject(new Error('no answer')))
    })
  })
  vi.spyOn(dns.promises.Resolver.prototype, 'resolve4').mockResolvedValue(['10.0.0.1'])
  vi.spyOn(dns.promises.Resolver.prototype, 'resolve6').mockRejectedValue(new Error('no data'))
  syncBuiltinESMExports()
  onTestFinished(() => {
    vi.restoreAllMocks()
    syncBuiltinESMExports()
    for (const end of waiting) end()
  })
  return asked
}

function lister(allowPrivate: boolean): (name: string) => Promise<unknown> {
  const connections = openConnections(allowPrivate)
  onTestFinished(connections.close)
  return async name => await openHttp({ kind: 'http', url: `http://${name}/a` }, connections).list(deadline(60_000))
}

it('resolves and checks names while another lookup hangs', async () => {
  const asked = stallSystemResolver()
  const [guarded, open] = [lister(false), lister(true)]
  void open('silent.example').catch(() => undefined)
  await vi.waitFor(() => expect(asked).toEqual(['silent.example']))
  const isPrivateHost = new RegistryClient('registry.example').isPrivateHost()
  await expect.soft(guarded('data.example')).rejects.toThrow("data.example is an address inside the coordinator's own")
  // getaddrinfo calls share one queue and cannot be cancelled.
  expect(asked).toEqual(['silent.example'])
  expect(await isPrivateHost).toBe(true)
})

it('caps the number of addresses per name', async () => {
  stallSystemResolver()
  const many = Array.from({ length: 4000 }, (_, i) => `203.0.${i >> 8}.${i & 255}`)
  const found = [...many.map(address => ({ address, family: 4 })), { address: '2001:db8::1', family: 6 }]
  vi.spyOn(dns.promises, 'lookup').mockResolvedValueOnce(found as never)
  vi.spyOn(dns.promises.Resolver.prototype, 'resolve4').mockResolvedValue(many)
  const ofSystem = await resolveUntrustedName('many.example')
  expect.soft(ofSystem.length).toBe(9)
  expect(ofSystem.at(-1)?.family).toBe(6)
  void resolveUntrustedName('silent.example').catch(() => undefined)
  expect((await resolveUntrustedName('many.example')).length).toBe(8)
})
