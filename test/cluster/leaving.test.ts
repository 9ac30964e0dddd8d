import { randomBytes } from 'node:crypto'
import { mkdir } from 'node:fs/promises'
import { expect, it, onTestFinished, vi } from 'vitest'
import { joinWith, leaveCluster } from '../../src/cluster/own-machine.ts'
import type { OwnerSettings } from '../../src/model/owner-rules.ts'
import { ownerFile, writeOwnerSettings, readRawSettings } from '../../src/node/owner-watch.ts'
import { JoinCodes } from '../../src/service/join-codes.ts'
import { ServiceKey } from '../../src/service/service-key.ts'
import { dataDirectory } from '../../src/util/paths.ts'
import { startNode, tempDir } from '../network/support/nodes.ts'

it.each<[string, OwnerSettings]>([
  ['no profile', { coordinators: { allow: [] } }],
  ["its owner's profile and coordinators", { profile: 'always', coordinators: { allow: ['friend'] } }]
])('a machine that leaves has %s, as before it joined', async (_, settings) => {
  vi.stubEnv('NIGHTSHIFT_DATA', await tempDir())
  onTestFinished(() => void vi.unstubAllEnvs())
  await mkdir(dataDirectory('worker'), { mode: 0o700 })
  const file = ownerFile(dataDirectory('worker'))
  await writeOwnerSettings(file, settings)
  const codes: JoinCodes = new JoinCodes({
    key: new ServiceKey(randomBytes(32)),
    clock: { now: Date.now },
    coordinator: { addresses: () => node.transport.addresses(), addOwnMachine: () => Promise.resolve() }
  })
  const node = await startNode({ role: 'coordinator', joins: () => codes })
  // The second join sees the settings written by the first.
  for (let time = 0; time < 2; time++) await joinWith(codes.create(60_000).code)
  expect(await readRawSettings(file)).toEqual({ profile: 'always', coordinators: { allow: [node.transport.self] } })
  for (let time = 0; time < 2; time++) await leaveCluster()
  expect(await readRawSettings(file)).toEqual(settings)
})
