import { expect, it, onTestFinished, vi } from 'vitest'
import { findCoordinator } from '../../src/api/client/connect.ts'
import { localNetwork } from '../support/network.ts'

it('a worker is sent away by its id, also when another has taken that as its name', async () => {
  const network = await localNetwork(0)
  onTestFinished(async () => await network.close())
  const { peerId } = await network.addWorker()
  await network.addWorker({ name: peerId })
  const client = await findCoordinator(`${network.dir}/coordinator`)
  await vi.waitFor(async () => {
    expect(await client.get('/v1/computing/status')).toMatchObject({ workers: 2 })
  }, 20_000)
  expect(await client.put(`/v1/computing/machines/${peerId}/dismissed`)).toMatchObject({
    machine: { peer: peerId, dismissed: true }
  })
}, 60_000)
