import { mkdtemp, rm, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { ed25519 } from '@noble/curves/ed25519.js'
import * as fc from 'fast-check'
import { describe, expect, expectTypeOf, it, onTestFinished, vi } from 'vitest'
import { webSocketAddress } from '../../src/network/web/websocket-address.ts'
import * as browserCrypto from '../../src/platform/crypto.browser.ts'
import * as nodeCrypto from '../../src/platform/crypto.ts'
import * as browserTimers from '../../src/platform/timers.browser.ts'
import * as nodeTimers from '../../src/platform/timers.ts'

it('each browser twin has the exports of its Node module', () => {
  expectTypeOf(browserCrypto).toExtend<typeof nodeCrypto>()
  expectTypeOf(browserTimers).toExtend<typeof nodeTimers>()
  expectTypeOf<typeof import('../../src/platform/system.browser.ts')>().toExtend<
    typeof import('../../src/platform/system.ts')
  >()
  expectTypeOf<typeof import('../../src/runtime/runner/host.browser.ts')>().toExtend<
    typeof import('../../src/runtime/runner/host.ts')
  >()
  expectTypeOf<typeof import('../../src/runtime/runner/python-host.browser.ts')>().toExtend<
    typeof import('../../src/runtime/runner/python-host.ts')
  >()
  expect(Object.keys(browserCrypto).sort()).toEqual(Object.keys(nodeCrypto).sort())
})

describe("a browser's cryptography", () => {
  it('hashes bytes and text as OpenSSL does, also with lone surrogates', async () => {
    const text = fc.string({ unit: fc.integer({ min: 0, max: 0xffff }).map(code => String.fromCharCode(code)) })
    const property = fc.property(fc.oneof(text, fc.uint8Array(), fc.constant('\ud800')), data => {
      expect(browserCrypto.sha256Hex(data)).toBe(nodeCrypto.sha256Hex(data))
      expect([...browserCrypto.sha256Bytes(data)]).toEqual([...nodeCrypto.sha256Bytes(data)])
    })
    await fc.assert(property)
  })

  it('signs as OpenSSL does, and rejects other signatures without throwing', async () => {
    const bytes = (length: number) => fc.uint8Array({ minLength: length, maxLength: length })
    const property = fc.property(bytes(32), fc.uint8Array(), bytes(64), (seed, message, noise) => {
      const signature = nodeCrypto.ed25519Signer(seed)(message)
      expect(browserCrypto.ed25519Signer(seed)(message)).toEqual(signature)
      const verify = browserCrypto.ed25519Verifier(ed25519.getPublicKey(seed))
      expect([verify(message, signature), verify(message, noise)]).toEqual([true, false])
    })
    await fc.assert(property, { numRuns: 20 })
  })
})

describe.each(Object.entries({ nodeTimers, browserTimers }))('%s', (_, timers) => {
  it('restart and cancel a timer', () => {
    vi.useFakeTimers()
    const fired: string[] = []
    const [restarted, cancelled] = ['restarted', 'cancelled'].map(name => timers.idleTimer(() => fired.push(name), 100))
    vi.advanceTimersByTime(60)
    restarted?.restart()
    cancelled?.cancel()
    vi.advanceTimersByTime(60)
    expect(fired).toEqual([])
    vi.advanceTimersByTime(1000)
    expect(fired).toEqual(['restarted'])
  })

  it('end a delay at an abort', async () => {
    await expect(timers.delay(1e6, AbortSignal.abort())).rejects.toMatchObject({ name: 'AbortError' })
  })
})

it('check:layers finds Node in what a browser loads, and only there', async () => {
  const script = new URL('../../scripts/lib/check-portable.mjs', import.meta.url).href
  const { portabilityProblems } = (await import(script)) as {
    portabilityProblems: (entries: string[]) => Promise<string[]>
  }
  const dir = await mkdtemp(join(tmpdir(), 'nightshift-portable-'))
  onTestFinished(async () => await rm(dir, { recursive: true }))
  const files = {
    'entry.ts': `import type { T } from './types.ts'; import './deep.ts'; export const f = (b: Buffer, t: T) => t.process`,
    'types.ts': `import 'node:os'; export type T = { process: 1 }`,
    'deep.ts': `import 'node:fs'; setTimeout(() => Buffer.alloc(1)).unref()`
  }
  for (const [name, code] of Object.entries(files)) await writeFile(join(dir, name), code)
  const problems = await portabilityProblems([join(dir, 'entry.ts')])
  expect(problems.map(text => /\w+\.ts (imports|uses) [^,]+/.exec(text)?.[0]).sort()).toEqual([
    'deep.ts imports node:fs',
    'deep.ts uses .unref()',
    'deep.ts uses Buffer'
  ])
})

it.each([
  ['http://192.0.2.1:4600', '/ip4/192.0.2.1/tcp/4600/ws'],
  ['http://[2001:db8::1]', '/ip6/2001:db8::1/tcp/80/ws'],
  ['https://lab.example', '/dns/lab.example/tcp/443/wss']
])('a page at %s dials %s', (origin, address) => {
  const peer = '12D3KooWEuppNxR4R89yNrJ9pfxsKJffML8zvaLUach3EeuvEMK7'
  expect(String(webSocketAddress(new URL(origin), peer))).toBe(`${address}/p2p/${peer}`)
})
