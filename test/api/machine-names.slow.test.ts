import { expect, it, onTestFinished, vi } from 'vitest'
import { findCoordinator } from '../../src/sdk/client/connect.ts'
import { localNetwork } from '../support/network.ts'

it('dismisses a worker by id even if another uses that id as its name', async () => {
  const network = await localNetwork(0)
  onTestFinished(async () => await network.close())
  const { peerId } = await network.addWorker()
  await network.addWorker({ name: peerId })
  const client = await findCoordinator(`${network.dir}/coordinator`)
  await vi.waitFor(async () => {
    expect(await client.get('/v1/computing/status')).toMatchObject({ workers: 2 })
  })
  expect(await client.put(`/v1/computing/machines/${peerId}/dismissed`)).toMatchObject({
    machine: { peer: peerId, dismissed: true }
  })
})

it('does not mistake an untrusted worker for an own worker of the same name', async () => {
  const network = await localNetwork(0)
  onTestFinished(async () => await network.close())
  const { peerId: stranger } = await network.addWorker({ name: 'attic' })
  const client = await findCoordinator(`${network.dir}/coordinator`)
  const own = (name: string): string => `/v1/computing/machines/${name}/own`
  const waitForWorkers = async (workers: number): Promise<void> =>
    await vi.waitFor(async () => expect(await client.get('/v1/computing/status')).toMatchObject({ workers }))
  await waitForWorkers(1)
  for (const name of ['attic', stranger.slice(-5)]) {
    await expect(client.put(own(name))).rejects.toMatchObject({ code: 'NS_E_USAGE' })
    await expect(client.delete(own(name))).rejects.toMatchObject({ code: 'NS_E_USAGE' })
  }
  const { peerId: peer } = await network.addWorker({ name: 'attic' })
  await waitForWorkers(2)
  expect(await client.put(own(peer.slice(-8)))).toMatchObject({ machine: { peer, own: true } })
  await client.delete(own('attic'))
  expect(await client.get(`/v1/computing/machines/${peer}`)).toMatchObject({ machine: { own: false } })
})
