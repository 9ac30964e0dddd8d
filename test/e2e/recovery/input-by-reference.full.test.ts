import { randomBytes } from 'node:crypto'
import { open } from 'node:fs/promises'
import { join } from 'node:path'
import { afterEach, beforeEach, expect, it } from 'vitest'
import { findCoordinator } from '../../../src/sdk/client/connect.ts'
import { type CrashRig, crashRig } from '../../support/crash.ts'
import { Api, ended, type StartedNode } from '../../support/nodes.ts'
import { pushPython } from '../../support/push.ts'

const MIB = 1024 ** 2
/** Large enough that the job starts long before the input is copied. */
const [CHUNKS, CHUNK_BYTES] = [20, 16 * MIB]

const SIZE = `
import os
size = os.path.getsize(os.path.join(os.environ['TASK_DIR'], 'data.bin'))
open(os.path.join(os.environ['TASK_RESULTS_DIR'], 'size.json'), 'w').write('{"bytes": %d}' % size)
`

let rig: CrashRig
let coordinator: StartedNode
let input: string
beforeEach(async () => {
  rig = await crashRig()
  coordinator = await rig.start('coordinator', 'c')
  input = join(rig.dir, 'input.bin')
  const file = await open(input, 'w')
  for (let i = 0; i < CHUNKS; i++) await file.write(randomBytes(CHUNK_BYTES))
  await file.close()
})
afterEach(async () => {
  await rig.close()
})

/** Submits a job that is partitioned and waits for a worker. */
async function submitted(): Promise<string> {
  const api = await Api.of(coordinator.dataDir)
  const client = await findCoordinator(coordinator.dataDir)
  const { id } = await client.run({
    ...{ app: await pushPython(api, 'app', SIZE), partitioner: 'bytes', assembler: 'sum', input },
    ...{ params: { partitioner: { size: CHUNK_BYTES } }, config: { replicas: 1 } }
  })
  await api.waitFor(id, ({ chunks }) => chunks.total === CHUNKS, 60_000)
  return id
}

it('resumes a job after the coordinator is killed while copying its input', async () => {
  const id = await submitted()
  await coordinator.stop('SIGKILL')
  coordinator = await rig.start('coordinator', 'c')
  await rig.start(
    'worker',
    'w',
    coordinator.addresses.flatMap(address => ['--peer', address])
  )
  const api = await Api.of(coordinator.dataDir)
  expect(await api.waitFor(id, ended, 240_000)).toMatchObject({ state: 'COMPLETED', chunks: { done: CHUNKS } })
  const [output] = await api.outputs(id)
  const total = (await api.call('GET', `/v1/computing/content/${output?.sha256 ?? ''}`)) as unknown
  expect(typeof total === 'string' ? JSON.parse(total) : total).toEqual({ bytes: CHUNKS * CHUNK_BYTES })
})

it('fails a job whose input changes before it is copied', async () => {
  const id = await submitted()
  await coordinator.stop('SIGKILL')
  const file = await open(input, 'r+')
  await file.write(randomBytes(MIB), 0, MIB, (CHUNKS - 1) * CHUNK_BYTES)
  await file.close()
  coordinator = await rig.start('coordinator', 'c')
  expect(await (await Api.of(coordinator.dataDir)).waitFor(id, ended, 120_000)).toMatchObject({
    state: 'FAILED',
    error: {
      code: 'NS_E_INPUT_UNREADABLE',
      message: `${input} was changed before this coordinator had read all of it`,
      remedy: expect.stringContaining('run the job again') as string
    }
  })
})
