import { describe, expect, it, vi } from 'vitest'
import type { Reveal } from '../../../src/protocol/control.ts'
import { ContentLocks } from '../../../src/storage/content-locks.ts'
import { WorkerEffectRunner } from '../../../src/worker/effect-runner.ts'
import { WorkerTurn } from '../../../src/worker/state.ts'
import { Bench } from '../bench.ts'

describe('a worker handling very many files', () => {
  type Services = ConstructorParameters<typeof WorkerEffectRunner>[0]
  const turn = (): WorkerTurn => new WorkerTurn(new Bench().state, 0)

  it('limits concurrent deletions and skips files that are needed again', async () => {
    const deleted = new Set<string>()
    let [now, most] = [0, 0]
    const blobs = {
      size: () => Promise.resolve(1),
      delete: async (sha256: string) => {
        most = Math.max(most, ++now)
        await Promise.resolve()
        now--
        deleted.add(sha256)
      }
    }
    const isNeeded = (sha256: string): boolean => sha256 === '7'
    const services = { blobs, locks: new ContentLocks(), hook: {}, isNeeded } as unknown as Services
    const recalled = turn()
    recalled.effect({ kind: 'forget', hashes: Array.from({ length: 5000 }, (_, i) => String(i)) })
    await new WorkerEffectRunner(services).runEffects(recalled)
    await vi.waitFor(() => expect(deleted.size).toBe(4999))
    expect(deleted.has('7')).toBe(false)
    expect(most).toBeLessThan(100)
  })

  it('inlines small files only if there are few', async () => {
    const content = vi.fn(() => Promise.resolve(new Uint8Array(1)))
    const services = { blobs: { content }, hook: {}, transport: { send: () => true } } as unknown as Services
    const ref = { sha256: new Uint8Array(32), size: 1, inline: new Uint8Array() }
    const asked = turn()
    for (const count of [2, 700])
      asked.send('c', {
        reveal: { files: Array.from({ length: count }, () => ({ path: '', content: ref })) } as Reveal
      })
    await new WorkerEffectRunner(services).runEffects(asked)
    expect(content).toHaveBeenCalledTimes(2)
  })
})
