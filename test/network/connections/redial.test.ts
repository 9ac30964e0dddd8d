import { describe, expect, it, onTestFinished } from 'vitest'
import { PROTOCOL_VERSION } from '../../../src/model/versions.ts'
import { Prng } from '../../../src/cluster/chaos/prng.ts'
import { ChaosProxy } from '../../../src/cluster/chaos/proxy.ts'
import { startNode, type TestNode, until } from '../support/nodes.ts'

describe('redialling', () => {
  /**
   * Drops the connection `times` times, each after `lastedMs`, and returns the backoff before each redial. The first
   * `unreachable` dials fail.
   */
  async function backoffs(lastedMs: number, times: number, unreachable = 0): Promise<readonly number[]> {
    let now = 1_000_000
    const coordinator = await startNode({ role: 'coordinator' })
    const port = Number(/\/tcp\/(\d+)/.exec(coordinator.address)?.[1])
    const link = await ChaosProxy.open(unreachable > 0 ? 1 : port, new Prng(1))
    onTestFinished(async () => {
      await link.close()
    })
    const worker: TestNode = await startNode({
      peers: [`/ip4/127.0.0.1/tcp/${link.port}/p2p/${coordinator.transport.self}`],
      clock: { now: () => now }
    })
    const logged = (): number[] =>
      worker.log.flatMap(({ about }) => (typeof about['retryInMs'] === 'number' ? [about['retryInMs']] : []))
    await until(() => logged().length >= unreachable)
    link.retarget(port)
    await until(() => worker.ups.length === 1)
    const before = logged().length
    for (let time = 1; time <= times; time++) {
      await until(() => worker.ups.length === time)
      now += lastedMs
      link.reset()
      await until(() => worker.downs.length === time)
    }
    await until(() => logged().length >= before + times)
    return logged().slice(before)
  }

  it('does not back off after a connection that lasted several seconds', async () => {
    for (const wait of await backoffs(6000, 8)) expect(wait).toBeLessThanOrEqual(200)
  })

  it('resets the backoff of failed dials on connecting', async () => {
    expect((await backoffs(10, 1, 4))[0]).toBeLessThanOrEqual(400)
  })

  it('reports why a peer is unreachable until it connects', async () => {
    const coordinator = await startNode({ role: 'coordinator' })
    const link = await ChaosProxy.open(1, new Prng(1))
    onTestFinished(async () => {
      await link.close()
    })
    const address = `/ip4/127.0.0.1/tcp/${link.port}/p2p/${coordinator.transport.self}`
    const worker = await startNode({ peers: ['/ip4/127.0.0.1/tcp/1', address] })
    await until(() => worker.transport.unreached().length === 2)
    const [silent, broken] = worker.transport.unreached()
    expect(silent).toMatchObject({
      addresses: ['/ip4/127.0.0.1/tcp/1'],
      why: 'nothing listens there (ECONNREFUSED)',
      remedy: expect.stringContaining('check that the node is running') as string
    })
    expect(broken).toMatchObject({ addresses: [address], peer: coordinator.transport.self })
    link.retarget(Number(/\/tcp\/(\d+)/.exec(coordinator.address)?.[1]))
    await until(() => worker.ups.length === 1)
    await until(() => worker.transport.unreached().length === 1)
  })

  it('reports a version mismatch', async () => {
    const coordinator = await startNode({ role: 'coordinator' })
    const worker = await startNode({ peers: [coordinator.address], version: 9 })
    await until(() => worker.transport.unreached().length === 1)
    expect(worker.transport.unreached()[0]).toMatchObject({
      why: expect.stringMatching(`${PROTOCOL_VERSION}.*9|9.*${PROTOCOL_VERSION}`) as string,
      remedy: expect.stringContaining('same version') as string
    })
  })

  it('backs off when connections are short-lived', async () => {
    expect((await backoffs(10, 4)).at(-1)).toBeGreaterThanOrEqual(800)
  })
})
