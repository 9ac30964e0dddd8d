import { createHash, randomBytes } from 'node:crypto'
import { once } from 'node:events'
import { type AddressInfo, connect, createServer, type Server, type Socket } from 'node:net'
import * as fc from 'fast-check'
import { afterEach, beforeEach, describe, expect, it, vi } from 'vitest'
import { Prng } from '../../src/cluster/chaos/prng.ts'
import { ChaosProxy, PIPE_BYTES, NO_IMPAIRMENT } from '../../src/cluster/chaos/proxy.ts'

const MIB = 1024 * 1024
/** Node reads this much of a socket at once. */
const READ_BYTES = 64 * 1024

describe('fault-injecting proxy', () => {
  let server: Server
  let link: ChaosProxy
  let accepted: Socket[]
  let dialled: Socket[]

  beforeEach(async () => {
    accepted = []
    dialled = []
    server = createServer({ allowHalfOpen: true }, socket => {
      accepted.push(socket.on('error', () => undefined))
    })
    server.listen(0, '127.0.0.1')
    await once(server, 'listening')
    link = await ChaosProxy.open((server.address() as AddressInfo).port, new Prng(1))
  })

  afterEach(async () => {
    await link.close()
    for (const socket of [...accepted, ...dialled]) socket.destroy()
    server.close()
  })

  /** Both ends of a connection through the link. */
  async function pair(): Promise<{ readonly near: Socket; readonly far: Socket }> {
    const count = accepted.length
    const near = connect({ port: link.port, host: '127.0.0.1', allowHalfOpen: true }).on('error', () => undefined)
    dialled.push(near)
    await once(near, 'connect')
    await expect.poll(() => accepted.length).toBe(count + 1)
    return { near, far: accepted[count] ?? expect.fail('nothing was accepted') }
  }

  async function received(socket: Socket): Promise<Buffer> {
    const parts: Buffer[] = []
    for await (const part of socket) parts.push(part as Buffer)
    return Buffer.concat(parts)
  }

  /** Resolves once all sockets have closed, for any reason. */
  async function waitForClose(...sockets: readonly Socket[]): Promise<void> {
    await Promise.all(
      sockets.map(async socket => {
        if (!socket.resume().closed)
          await new Promise(resolve => {
            socket.once('close', resolve)
          })
      })
    )
  }

  const both = (conditions: Partial<typeof NO_IMPAIRMENT>, resetsPerMinute = 0): void => {
    link.set({ forth: { ...NO_IMPAIRMENT, ...conditions }, back: { ...NO_IMPAIRMENT, ...conditions }, resetsPerMinute })
  }

  it('preserves byte order and half-close in both directions', async () => {
    await fc.assert(
      fc.property(
        fc.record({ latencyMs: fc.nat(20), jitterMs: fc.nat(20), bandwidth: fc.constantFrom(0, 4 * MIB, 64 * MIB) }),
        fc.array(fc.integer({ min: 1, max: 200_000 }), { maxLength: 8 }),
        fc.array(fc.integer({ min: 1, max: 200_000 }), { maxLength: 8 }),
        async (conditions, forth, back) => {
          both(conditions)
          const { near, far } = await pair()
          const send = (socket: Socket, sizes: readonly number[]): string => {
            const hash = createHash('sha256')
            for (const size of sizes) {
              const data = randomBytes(size)
              hash.update(data)
              socket.write(data)
            }
            socket.end()
            return hash.digest('hex')
          }
          const [sentForth, sentBack] = [send(near, forth), send(far, back)]
          const [gotForth, gotBack] = await Promise.all([received(far), received(near)])
          expect([gotForth, gotBack].map(it => createHash('sha256').update(it).digest('hex'))).toEqual([
            sentForth,
            sentBack
          ])
        }
      ),
      { numRuns: 15 }
    )
    await expect.poll(() => link.outgoing).toEqual([])
  })

  it('enforces latency and bandwidth', async () => {
    both({ latencyMs: 80, jitterMs: 20 })
    const { near, far } = await pair()
    const began = performance.now()
    near.write('x')
    await once(far, 'data')
    far.write('y')
    await once(near, 'data')
    expect(performance.now() - began).toBeGreaterThanOrEqual(160)

    both({ bandwidth: MIB })
    const before = performance.now()
    near.end(Buffer.alloc(MIB / 2))
    expect((await received(far)).length).toBe(MIB / 2)
    expect(performance.now() - before).toBeGreaterThanOrEqual(490)
  })

  it('resets connections at random and keeps accepting new ones', async () => {
    both({}, 6000)
    // Not pair(): a reset may arrive before the connect event.
    for (let i = 0; i < 2; i++)
      dialled.push(connect({ port: link.port, host: '127.0.0.1', allowHalfOpen: true }).on('error', () => undefined))
    await expect.poll(() => accepted.length).toBe(2)
    await waitForClose(...dialled, ...accepted)
    expect(link.stats).toMatchObject({ connections: 2, resets: 2 })
    link.heal()
    const { near, far } = await pair()
    near.end('still here')
    expect((await received(far)).toString()).toBe('still here')
  })

  it('resets an upstream connection that is still being established', async () => {
    dialled.push(connect({ port: link.port, host: '127.0.0.1', allowHalfOpen: true }).on('error', () => undefined))
    while (link.stats.connections === 0) await new Promise(resolve => setImmediate(resolve))
    expect(link.reset()).toBe(1)
    await expect.poll(() => accepted.length).toBe(1)
    await waitForClose(...accepted, ...dialled)
  })

  it('silently drops traffic in a one-way partition', async () => {
    const { near, far } = await pair()
    link.partition('forth')
    near.write('lost')
    far.write('arrives')
    expect(String((await once(near, 'data'))[0])).toBe('arrives')
    await expect.poll(() => link.stats.swallowed).toBe(4)
    near.destroy()
    const other = await pair()
    other.near.write('lost too')
    await expect.poll(() => link.stats.swallowed).toBe(12)
    expect([far.destroyed, other.far.destroyed, other.near.destroyed], 'neither side knows').toEqual([
      false,
      false,
      false
    ])
    expect(far.bytesRead + other.far.bytesRead).toBe(0)

    link.endPartition()
    await waitForClose(far, other.far, other.near)
    const after = await pair()
    after.near.end('through')
    expect((await received(after.far)).toString()).toBe('through')
  })

  it('drops in-flight data on partition, and leaves idle connections intact', async () => {
    const idle = await pair()
    const { near, far } = await pair()
    both({ latencyMs: 100 })
    // The data stays in flight while the clock is frozen.
    const now = performance.now()
    const clock = vi.spyOn(performance, 'now').mockReturnValue(now)
    near.write('on the way')
    await expect.poll(() => link.stats.peak).toBeGreaterThan(0)
    link.partition('forth', 'back')
    clock.mockRestore()
    await expect.poll(() => link.stats.swallowed).toBe(10)
    link.heal()
    await waitForClose(far)
    idle.near.end('as if nothing had been')
    expect((await received(idle.far)).toString()).toBe('as if nothing had been')
  })

  it('applies backpressure with bounded buffering', async () => {
    both({ latencyMs: 5 })
    const { near, far } = await pair()
    const data = randomBytes(64 * MIB)
    let sent = false
    near.end(data, () => {
      sent = true
    })
    const stalled = async (): Promise<void> => {
      let before = -1
      await expect
        .poll(
          () => {
            const still = link.stats.passed.forth === before
            before = link.stats.passed.forth
            return still && before > 0
          },
          { interval: 200 }
        )
        .toBe(true)
    }
    await stalled()
    expect(sent).toBe(false)
    expect(link.stats.peak).toBeLessThanOrEqual(PIPE_BYTES + READ_BYTES)
    expect(
      createHash('sha256')
        .update(await received(far))
        .digest('hex')
    ).toBe(createHash('sha256').update(data).digest('hex'))
    expect(link.stats.peak).toBeLessThanOrEqual(PIPE_BYTES + READ_BYTES)
  })

  it('resets clients if the target is down, can be retargeted, and closes all sockets', async () => {
    const { near } = await pair()
    link.retarget(1)
    const refused = connect(link.port, '127.0.0.1').on('error', () => undefined)
    await waitForClose(refused)
    link.retarget((server.address() as AddressInfo).port)
    const again = await pair()
    const { port } = link
    await link.close()
    await waitForClose(near, again.near, again.far)
    await expect(once(connect(port, '127.0.0.1'), 'connect')).rejects.toThrow('ECONNREFUSED')
    link = await ChaosProxy.open((server.address() as AddressInfo).port, new Prng(1))
  })
})
