import { join } from 'node:path'
import { afterAll, beforeAll, describe, it, vi } from 'vitest'
import { findCoordinator } from '../../src/sdk/client/connect.ts'
import type { Nightshift } from '../../src/sdk/client/nightshift.ts'
import { expectSerialOutcomes } from './client/serial-outcomes.ts'
import { type Cluster, startCluster } from './cluster.ts'

let cluster: Cluster
let client: Nightshift
beforeAll(async () => {
  cluster = await startCluster()
  vi.stubEnv('NIGHTSHIFT_DATA', join(cluster.root, 'data'))
  client = await findCoordinator(cluster.coordinator.dataDir)
})
afterAll(async () => {
  vi.unstubAllEnvs()
  await cluster.stop()
})

it('gives the files of some serial order on two machines', async () => {
  await expectSerialOutcomes(client, cluster.project, { numRuns: 10 })
})

describe("without the caller's machine", () => {
  beforeAll(async () => await cluster.laptop.stop('SIGKILL'))

  it.each(['all', 'snapshot'])('does so when %s is shared', async share => {
    vi.stubEnv('NIGHTSHIFT_SHARE', share)
    await expectSerialOutcomes(client, cluster.project, { numRuns: 8 })
  })
})
