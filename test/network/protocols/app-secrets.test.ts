import { expect, it } from 'vitest'
import { startNode, until } from '../support/nodes.ts'

const JOB = 'j-aaaaaaaaaaaaaaaa'

it('coalesces concurrent requests for job secrets and does not cache refusals', async () => {
  const asked: string[] = []
  const coordinator = await startNode({
    role: 'coordinator',
    secretsFor: async (_, jobId) => {
      asked.push(jobId)
      if (jobId !== JOB) throw new Error('they are for others')
      return await Promise.resolve({ KEY: 'zebra' })
    }
  })
  const worker = await startNode({ peers: [coordinator.address] })
  await until(() => worker.ups.length === 1)
  const ask = async (jobId: string, signal = new AbortController().signal): Promise<unknown> =>
    await worker.transport.secrets(coordinator.transport.self, jobId, signal)
  const cancelled = new AbortController()
  const [first, ...others] = [ask(JOB, cancelled.signal), ...Array.from({ length: 200 }, async () => await ask(JOB))]
  cancelled.abort(new Error('cancelled'))
  await expect(first).rejects.toThrow('cancelled')
  expect(new Set((await Promise.all(others)).map(given => JSON.stringify(given)))).toEqual(new Set(['{"KEY":"zebra"}']))
  expect(asked).toEqual([JOB])
  const OTHER = 'j-bbbbbbbbbbbbbbbb'
  for (let time = 0; time < 2; time++) await expect(ask(OTHER)).rejects.toMatchObject({ code: 'NS_E_UNAUTHORIZED' })
  expect(asked).toEqual([JOB, OTHER, OTHER])
})
