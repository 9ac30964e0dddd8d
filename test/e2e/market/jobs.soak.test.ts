import { createHash } from 'node:crypto'
import { once } from 'node:events'
import { describe, expect, it, vi } from 'vitest'
import { verifySignature } from '../../../src/protocol/signing.ts'
import { checkEvidence, type Evidence } from '../../../src/verification/evidence.ts'
import { archiveOf, makeImage, tar } from '../../containers/support/image.ts'
import { CHUNK, EXPECTED, HASHER, INPUT, reference } from '../../support/hasher.ts'
import { Api, ended, type StartedNode } from '../../support/nodes.ts'
import { nodesOfEachTest } from '../../support/nodes-of-test.ts'
import { compileWat, pushWasm } from '../../support/wasm.ts'

describe('jobs on untrusted worker processes', () => {
  const { start } = nodesOfEachTest()

  const dial = (coordinator: StartedNode): string[] => coordinator.addresses.flatMap(address => ['--peer', address])

  async function submit(api: Api, config: object = {}, size = CHUNK): Promise<string> {
    const app = await pushWasm(api, 'hasher', await compileWat(HASHER))
    const input = await api.upload(INPUT)
    const { id } = (await api.submit({
      name: 'hashes',
      app,
      partitioner: 'bytes',
      assembler: 'concat',
      params: { partitioner: { size }, app: {}, assembler: { output: 'hashes.bin' } },
      files: [{ path: 'input.bin', ...input }],
      config: { replicas: 2, estimate: 0.05, ...config }
    })) as { id: string }
    return id
  }

  async function output(api: Api, id: string): Promise<string> {
    const files = await api.outputs(id)
    expect(files.map(file => file.path)).toEqual(['hashes.bin'])
    return files[0]?.sha256 ?? ''
  }

  async function expectBalancedLedger(api: Api): Promise<void> {
    const { accounts, ledger } = (await api.call('GET', '/v1/wallet/accounts')) as {
      accounts: { id: string; balance: string; pending: string }[]
      ledger: { balanced: boolean }
    }
    expect(ledger.balanced).toBe(true)
    expect(accounts.reduce((sum, account) => sum + Number(account.balance), 0)).toBeCloseTo(0, 6)
    for (const account of accounts) expect(account.pending, account.id).toBe('0')
    for (const escrow of accounts.filter(account => account.id.startsWith('escrow:'))) expect(escrow.balance).toBe('0')
  }

  const expected = createHash('sha256').update(EXPECTED).digest('hex')

  // Also covered by the cluster chaos tests.
  it('produces correct output with a malicious, a slow and a killed worker', async () => {
    const coordinator = await start('coordinator', 'c')
    const api = await Api.of(coordinator.dataDir)
    await start('worker', 'honest', dial(coordinator))
    const slow = await start('worker', 'slow', [...dial(coordinator), '--faults', '{"slowMs":300}'])
    const malicious = await start('worker', 'liar', [...dial(coordinator), '--faults', '{"lie":true}'])
    // It must not finish a chunk, however late it is killed.
    const victim = await start('worker', 'mortal', [...dial(coordinator), '--faults', '{"slowMs":900000}'])
    const id = await submit(api)

    await vi.waitUntil(async () => {
      const { machines: views } = (await api.call('GET', '/v1/computing/machines')) as {
        machines: { peer: string; running: number }[]
      }
      return (views.find(view => view.peer === victim.peerId)?.running ?? 0) > 0
    })
    await victim.stop('SIGKILL')

    const job = await api.waitFor(id, ended, 180_000)
    expect(job).toMatchObject({ state: 'COMPLETED', chunks: { total: 40, done: 40, failed: 0 } })
    expect(await output(api, id)).toBe(expected)
    await expectBalancedLedger(api)

    const { machines: views } = (await api.call('GET', '/v1/computing/machines')) as {
      machines: { peer: string; earned: string; strikes: number; banned: boolean }[]
    }
    const view = (node: StartedNode): (typeof views)[number] | undefined =>
      views.find(candidate => candidate.peer === node.peerId)
    expect(view(malicious)).toMatchObject({ banned: true, earned: '0' })
    expect(view(slow)).toMatchObject({ strikes: 0, banned: false })
    const { evidence } = (await api.call('GET', `/v1/computing/machines/${malicious.peerId.slice(-8)}`)) as {
      evidence: Evidence[]
    }
    expect(evidence).toHaveLength(2)
    for (const piece of evidence) {
      expect(() => {
        checkEvidence(piece, { verify: verifySignature })
      }).not.toThrow()
      expect(piece).toMatchObject({ coordinator: coordinator.peerId, accused: { worker: malicious.peerId } })
    }
    const { tasks } = (await api.call('GET', `/v1/computing/jobs/${id}/tasks?limit=1000`)) as {
      tasks: { worker: string; state: string }[]
    }
    expect(tasks.filter(task => task.worker === malicious.peerId && task.state === 'SETTLED')).toEqual([])
    const lost = tasks.filter(task => task.worker === victim.peerId)
    expect(lost.length).toBeGreaterThan(0)
    for (const task of lost) expect(['EXPIRED', 'RECALLED']).toContain(task.state)
  })

  it('continues a job after the coordinator was killed, and runs no finished chunk again', async () => {
    const first = await start('coordinator', 'c')
    const port = /\/tcp\/(\d+)/.exec(first.addresses[0] ?? '')?.[1] ?? ''
    const api = await Api.of(first.dataDir)
    for (const name of ['w1', 'w2']) await start('worker', name, [...dial(first), '--faults', '{"slowMs":150}'])
    const id = await submit(api)
    await api.waitFor(id, job => job.chunks.done >= 5, 60_000)
    await first.stop('SIGKILL')

    const second = await start('coordinator', 'c', ['--listen', `/ip4/127.0.0.1/tcp/${port}`])
    expect(second.peerId).toBe(first.peerId)
    const again = await Api.of(second.dataDir)
    const job = await again.waitFor(id, ended, 180_000)
    expect(job).toMatchObject({ state: 'COMPLETED', chunks: { total: 40, done: 40 } })
    expect(await output(again, id)).toBe(expected)
    await expectBalancedLedger(again)
    const { tasks } = (await again.call('GET', `/v1/computing/jobs/${id}/tasks?limit=1000`)) as {
      tasks: { chunk: number; state: string }[]
    }
    expect(tasks.filter(task => task.state === 'SETTLED')).toHaveLength(80)
  })

  it("reverifies a penalized worker's paid results across a coordinator crash", async () => {
    const first = await start('coordinator', 'c', [], { NIGHTSHIFT_CRASH: 'paid-read:decided' })
    const port = /\/tcp\/(\d+)/.exec(first.addresses[0] ?? '')?.[1] ?? ''
    const died = once(first.process, 'exit')
    // A low credit limit forces frequent settlement.
    const malicious = ['--credit-limit', '0.004', '--faults', '{"slowMs":50,"onOff":150}']
    await start('worker', 'liar', [...dial(first), '--slots', '1', ...malicious])
    await start('worker', 'honest', [...dial(first), '--slots', '1', '--faults', '{"slowMs":50}'])
    const size = 64
    const id = await submit(await Api.of(first.dataDir), { replicas: undefined, confidence: 90, taskTimeout: 20 }, size)
    await died

    const second = await start('coordinator', 'c', ['--listen', `/ip4/127.0.0.1/tcp/${port}`])
    const api = await Api.of(second.dataDir)
    expect(await api.waitFor(id, ended, 200_000)).toMatchObject({ state: 'COMPLETED' })
    const right = createHash('sha256')
    for (let at = 0; at < INPUT.length; at += size) right.update(reference(INPUT.subarray(at, at + size)))
    expect(await output(api, id)).toBe(right.digest('hex'))
    await expectBalancedLedger(api)
    expect(JSON.stringify(await api.call('GET', `/v1/computing/jobs/${id}/tasks?state=REVOKED`))).toContain(
      'it was paid'
    )
  })

  it('a restarted worker keeps its identity and finished results', async () => {
    const coordinator = await start('coordinator', 'c')
    const api = await Api.of(coordinator.dataDir)
    await start('worker', 'w1', dial(coordinator))
    const before = await start('worker', 'w2', [...dial(coordinator), '--faults', '{"slowMs":200}'])
    const id = await submit(api)
    await api.waitFor(id, job => job.chunks.done > 3, 60_000)
    await before.stop('SIGKILL')
    const after = await start('worker', 'w2', dial(coordinator))
    expect(after.peerId).toBe(before.peerId)
    const job = await api.waitFor(id, ended, 180_000)
    expect(job.state).toBe('COMPLETED')
    expect(await output(api, id)).toBe(expected)
    await expectBalancedLedger(api)
  })

  it('stalls an unplaceable job with a reason, without blocking others', async () => {
    const coordinator = await start('coordinator', 'c')
    const api = await Api.of(coordinator.dataDir)
    for (const name of ['w1', 'w2']) await start('worker', name, [...dial(coordinator), '--no-containers'])
    await api.call(
      'PUT',
      '/v1/dev/images?name=nobody-runs:1',
      await archiveOf(makeImage([await tar([{ name: 'etc/hello', content: 'hello' }])]), 'nobody-runs:1')
    )
    const ref = await api.upload(Buffer.from('echo hello'))
    const { hash } = (await api.call('POST', '/v1/dev/blocks', {
      manifest: {
        name: 'needs-docker',
        version: '1.0',
        type: 'app',
        description: '',
        entrypoint: 'run.sh',
        platform: 'docker',
        platform_config: { container: 'nobody-runs:1' },
        device_requirements: {},
        determinism: 'bitwise'
      },
      files: [{ path: 'run.sh', ...ref }],
      register: false
    })) as { hash: string }
    const { id: held } = (await api.submit({ name: 'held', app: `sha256:${hash}`, config: {} })) as { id: string }
    const other = await submit(api)
    const waiting = await api.waitFor(held, job => job.state === 'STALLED', 60_000)
    expect(waiting.reason.code).toBe('PLATFORM_NOT_OFFERED')
    expect((await api.waitFor(other, ended, 180_000)).state).toBe('COMPLETED')
    await api.call('POST', `/v1/computing/jobs/${held}/abort`)
    expect((await api.waitFor(held, ended, 60_000)).state).toBe('CANCELLED')
    await expectBalancedLedger(api)
  })

  it('keeps only the output of a finished job with --keep-results 0', async () => {
    const coordinator = await start('coordinator', 'c', ['--keep-results', '0'])
    const api = await Api.of(coordinator.dataDir)
    for (const name of ['w1', 'w2']) await start('worker', name, dial(coordinator))
    const id = await submit(api)
    await api.waitFor(id, ended, 180_000)
    // Use GET: HEAD would extend the blob's retention.
    const result = `/v1/computing/content/${createHash('sha256').update(EXPECTED.subarray(0, 8)).digest('hex')}`
    await vi.waitUntil(async () => (await api.request('GET', result)).status === 404)
    expect(await output(api, id)).toBe(expected)
  })

  it('nodes exit cleanly on SIGTERM', async () => {
    const coordinator = await start('coordinator', 'c')
    const worker = await start('worker', 'w1', dial(coordinator))
    await Promise.all([coordinator.stop('SIGTERM'), worker.stop('SIGTERM')])
    expect([coordinator.process.exitCode, worker.process.exitCode]).toEqual([0, 0])
  })
})
