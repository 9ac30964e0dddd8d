import { expect, it } from 'vitest'
import { BASE_CREDIT } from '../../src/ledger/payment-channel.ts'
import { channelId, NO_RECEIPT_HASH, signReceipt } from '../../src/ledger/payment-receipt.ts'
import type { Store } from '../../src/model/services.ts'
import { ATTEMPTS } from '../../src/worker/attempts.ts'
import { loadWorker } from '../../src/worker/restore.ts'
import { namedSigner } from '../support/signer.ts'
import { Bench, JOB } from './bench.ts'

const HARDWARE = {
  cores: 4,
  cpuModel: 'sim',
  arch: 'x64',
  platform: 'linux',
  memoryMiB: 8192,
  memoryAvailableMiB: 8192,
  diskFreeMiB: 10_000,
  gpus: []
}
const CONFIG = {
  slots: 1,
  priceLevel: 1000,
  isolation: 'namespaces',
  operator: '',
  hardware: HARDWARE,
  memoryMiB: 1024,
  cores: 4,
  creditLimit: BASE_CREDIT
} as const

/** A database with one receipt of a coordinator for the worker `payee`. */
function paid(payee: string): Store {
  const { body, signature } = signReceipt(
    {
      payer: 'coordinator',
      payee,
      channel: channelId('coordinator', payee),
      seq: 1,
      cumulative: 5n,
      prevHash: NO_RECEIPT_HASH,
      covers: [],
      ledger: { seq: 1, hash: NO_RECEIPT_HASH }
    },
    namedSigner('coordinator')
  )
  return {
    get: async () => await Promise.resolve(undefined),
    range: async function* ({ gte }: { readonly gte: string }) {
      await Promise.resolve()
      if (gte === 'receipt/') yield ['receipt/coordinator/1', JSON.stringify({ body, signature })] as const
    }
  } as unknown as Store
}

it("refuses to start on another identity's records", async () => {
  const start = async (self: string): Promise<unknown> =>
    await loadWorker(paid('before'), namedSigner(self), CONFIG, { platforms: [], runtimes: [], egress: false })
  await expect(start('before')).resolves.toBeDefined()
  await expect(start('after')).rejects.toMatchObject({
    code: 'NS_E_CONFIG',
    message: expect.stringContaining('belong to before'),
    remedy: expect.stringContaining('identity.key')
  })
})

it("persists a short task's result on commitment, so it can be revealed after a restart", () => {
  const bench = new Bench()
  bench.meet()
  bench.lease(0, 1n, 1, { showAtOnce: true })
  bench.finish(0)
  const key = ATTEMPTS.key(`c/${JOB}/0/1`)
  expect(bench.stored.has(key)).toBe(false)
  bench.now += 3000
  expect(bench.turn({ kind: 'tick' }).some(({ commit }) => commit !== undefined)).toBe(true)
  expect(bench.stored.has(key)).toBe(true)
})

it("deletes a short task's result that was persisted with its verdict", () => {
  const bench = new Bench()
  const attempt = { jobId: JOB, chunk: 0, epoch: 1 }
  bench.meet(0, '', '192.0.2.1')
  bench.lease(0, 1n, 1, { showAtOnce: true })
  bench.finish(0)
  bench.say({ verdict: { attempt, accepted: true, amount: 1n } })
  const key = ATTEMPTS.key(`c/${JOB}/0/1`)
  expect(bench.stored.has(key)).toBe(true)
  bench.say({ recall: { attempt, reason: { code: 'JOB_ENDED', text: '' } } })
  expect(bench.stored.has(key)).toBe(false)
})
