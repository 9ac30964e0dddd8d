import { expect, it, vi } from 'vitest'
import type { Nightshift } from '../../../src/sdk/client/nightshift.ts'
import { followChunks } from '../../../src/commands/client/isolated/follow-chunks.ts'

it('bounds the result stream of an untrusted job', async () => {
  const padding = Array<number>(1_000_000).fill(0)
  const client = {
    jobs: { outputs: async () => [] },
    events: async function* () {
      yield { id: 'j-1', state: 'COMPLETED' }
    },
    lines: async function* () {
      for (let size = 0; size < 100; size++) yield { chunk: 0, files: [{ path: '0/a', size, sha256: 'aa' }], padding }
    }
  }
  const following = { connect: async () => client as unknown as Nightshift, signal: new AbortController().signal }
  const ended = followChunks({ job: 'j-1', token: '', chunks: [['key']], byOthers: true }, following, vi.fn(), vi.fn())
  await expect(ended).rejects.toMatchObject({ code: 'NS_E_TOO_LARGE' })
})
