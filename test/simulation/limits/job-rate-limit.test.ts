import { expect, it } from 'vitest'
import { submitJob } from '../../../src/coordinator/jobs.ts'
import { Turn } from '../../../src/coordinator/turn.ts'
import { simulatedJob } from '../jobs.ts'
import { SimulatedNetwork } from '../network.ts'

it('rate limits the jobs of a member, since even removed jobs leave a ledger account', () => {
  const net = new SimulatedNetwork(1)
  const { coordinator: state } = net
  for (const user of ['eve', 'zoe']) net.onCoordinator({ kind: 'top-up', user, amount: 10n ** 9n })
  const begin = (user: string, count: number): void => {
    for (let i = 0; i < count; i++) {
      submitJob(new Turn(state, net.now), { ...simulatedJob('j-aaaaaaaaaaaaaaaa'), user })
      state.jobs.clear()
      state.unfinishedJobs.clear()
    }
  }
  begin('eve', 20_000)
  expect(() => begin('eve', 1)).toThrow(expect.objectContaining({ code: 'NS_E_TOO_OFTEN' }))
  expect(state.jobs.size).toBe(0)
  begin('zoe', 1)
  begin('local', 20_001)
  net.now += 4000
  begin('eve', 1)
})
