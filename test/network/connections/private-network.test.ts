import { randomBytes } from 'node:crypto'
import { once } from 'node:events'
import { chmod, chown, readFile, stat, writeFile } from 'node:fs/promises'
import { type AddressInfo, connect, createServer } from 'node:net'
import { dirname, join } from 'node:path'
import { multiaddrConnectionPair } from '@libp2p/utils'
import { describe, expect, it, vi } from 'vitest'
import { encryption } from '../../../src/network/libp2p/negotiation-limits.ts'
import { createNetworkKey } from '../../../src/network/network-key.ts'
import { protectorOf } from '../../../src/network/libp2p/protector.ts'
import { startNode, tempDir, until } from '../support/nodes.ts'

const SOON = { interval: 50 }

const NONCE_BYTES = 24
const OPENING_BYTES = 28

async function newKey(): Promise<string> {
  const file = join(await tempDir(), 'network.key')
  await createNetworkKey(file)
  return file
}

describe('a private network', () => {
  it('supports connections, relays and dial-back between nodes with its key', async () => {
    const networkKey = await newKey()
    const relay = await startNode({ networkKey, serveRelay: true })
    const coordinator = await startNode({ networkKey, role: 'coordinator', listen: [], peers: [relay.address] })
    const worker = await startNode({ networkKey, peers: [relay.address] })
    await vi.waitFor(() => {
      expect(worker.transport.reachability().dialable).toBe(true)
    }, SOON)
    const address = await vi.waitFor(
      () =>
        coordinator.transport.addresses().find(known => known.includes('p2p-circuit')) ??
        expect.fail('no relayed address'),
      SOON
    )
    const other = await startNode({ networkKey, listen: [], peers: [address] })
    await vi.waitFor(() => {
      expect(other.ups.map(({ peer }) => peer)).toContain(coordinator.transport.self)
    }, SOON)
  })

  it('explains a wrong or missing key', async () => {
    const inside = await startNode({ networkKey: await newKey(), role: 'coordinator' })
    const wrong = await startNode({ networkKey: await newKey(), peers: [inside.address] })
    const none = await startNode({ peers: [inside.address] })
    for (const [node, words] of [
      [wrong, 'another network key'],
      [none, 'private network']
    ] as const) {
      await vi.waitFor(() => {
        expect(node.transport.unreached()[0]?.remedy).toContain(words)
      }, SOON)
      expect(node.ups).toEqual([])
    }
    expect(inside.ups).toEqual([])
  })

  it('rejects a replayed handshake', async () => {
    const networkKey = await newKey()
    const heard: Buffer[] = []
    const untrusted = createServer(socket => {
      socket.on('data', (data: Buffer) => heard.push(data)).on('error', () => undefined)
      socket.write(randomBytes(NONCE_BYTES))
    })
    await once(untrusted.listen(0, '127.0.0.1'), 'listening')
    const { port } = untrusted.address() as AddressInfo
    await startNode({ networkKey, peers: [`/ip4/127.0.0.1/tcp/${port}`] })
    // Wait for the nonce and the first encrypted bytes.
    await until(() => Buffer.concat(heard).length > NONCE_BYTES)
    untrusted.close()
    const inside = await startNode({ networkKey, role: 'coordinator' })
    const socket = connect(Number(/tcp\/(\d+)/.exec(inside.address)?.[1]), '127.0.0.1').on('error', () => undefined)
    let answered = 0
    socket.on('data', data => (answered += data.length))
    socket.write(Buffer.concat(heard))
    await until(() => socket.closed)
    expect(answered).toBeLessThanOrEqual(NONCE_BYTES)
  })

  // One in 256 random inputs starts an endless varint, which libp2p would parse byte by byte, blocking the event loop.
  it('passes no unauthenticated bytes to libp2p', async () => {
    const [untrusted, inside] = multiaddrConnectionPair({ delay: 0 })
    untrusted.send(randomBytes(1000))
    const protector = encryption(protectorOf(randomBytes(32))).connectionProtector?.({} as never)
    const opened = await protector?.protect(inside)
    await until(() => opened?.status === 'aborted')
    expect(opened?.readBufferLength).toBe(0)
  })

  it('rejects a reflected handshake', async () => {
    let heard = 0
    const closed = Promise.withResolvers<unknown>()
    const mirror = createServer(socket => {
      mirror.close()
      socket.on('data', data => (heard += data.length)).on('error', () => undefined)
      socket.on('close', closed.resolve).pipe(socket)
    })
    await once(mirror.listen(0, '127.0.0.1'), 'listening')
    const { port } = mirror.address() as AddressInfo
    await startNode({ networkKey: await newKey(), peers: [`/ip4/127.0.0.1/tcp/${port}`] })
    await closed.promise
    expect(heard).toBeLessThanOrEqual(NONCE_BYTES + OPENING_BYTES)
  })

  it('is not blamed for a peer id mismatch', async () => {
    const [named, other] = [await startNode({ role: 'coordinator' }), await startNode({ role: 'coordinator' })]
    const node = await startNode({ peers: [other.address.replace(other.transport.self, named.transport.self)] })
    const why = await vi.waitFor(
      () => node.log.find(({ level }) => level === 'warn')?.about['why'] ?? expect.fail('nothing said'),
      SOON
    )
    expect(why).toContain('peer id does not match')
    expect(why).not.toContain('private network')
  })

  it('keeps its key file private, and never overwrites or logs it', async () => {
    const file = await newKey()
    expect((await stat(file)).mode & 0o777).toBe(0o600)
    await expect(createNetworkKey(file)).rejects.toMatchObject({ code: 'NS_E_CONFIG' })
    const node = await startNode({ networkKey: file })
    const [, , hex = ''] = (await readFile(file, 'utf8')).split('\n')
    expect(hex).toMatch(/^[0-9a-f]{64}$/)
    expect(JSON.stringify(node.log)).not.toContain(hex)
    await chmod(file, 0o640)
    await expect(startNode({ networkKey: file })).rejects.toMatchObject({
      code: 'NS_E_CONFIG',
      remedy: expect.stringContaining('chmod 600') as string
    })
    await chmod(file, 0o600)
    await writeFile(file, '/key/swarm/psk/1.0.0/\n/base16/\nbeef')
    await expect(startNode({ networkKey: file })).rejects.toMatchObject({
      code: 'NS_E_CONFIG',
      message: expect.stringContaining('not a network key') as string
    })
    await expect(startNode({ networkKey: `${file}.missing` })).rejects.toMatchObject({ code: 'NS_E_CONFIG' })
  })

  it.runIf(process.getuid?.() === 0)('rejects a key that another user planted in a shared directory', async () => {
    const file = await newKey()
    await Promise.all([chown(file, 4711, 4711), chmod(dirname(file), 0o1777)])
    await expect(startNode({ networkKey: file })).rejects.toMatchObject({ code: 'NS_E_PATH_UNSAFE' })
  })
})
