import { existsSync } from 'node:fs'
import { join } from 'node:path'
import { expect, it, onTestFinished } from 'vitest'
import { replaceFile } from '../../src/fs/replace-file.ts'
import { localNetwork } from '../support/network.ts'
import { ended } from '../support/nodes.ts'
import { compileWat, pushWasm } from '../support/wasm.ts'

/** Large enough to get its own blob file. */
const LARGE = `(module (memory (export "memory") 1) (data (i32.const 0) "${'x'.repeat(60_000)}") (func (export "_start")))`

it('evicts an unused app when the next task would not fit on disk', async () => {
  const { api, dir, addWorker, close } = await localNetwork(0)
  onTestFinished(close)
  const simulate = join(dir, 'seen.json')
  await addWorker({ ownerSettings: { profile: 'always', simulate } })
  const wasm = await compileWat(LARGE)
  const { id } = await api.submit({ name: 'x', app: await pushWasm(api, 'large', wasm), config: { replicas: 1 } })
  await api.waitFor(id as string, ended, 180_000)
  const { sha256 } = await api.upload(wasm)
  const kept = join(dir, 'worker-0', 'blobs', 'large', sha256.slice(0, 2), sha256)
  expect(existsSync(kept)).toBe(true)
  // One byte under the quota, so the worker still accepts work.
  await replaceFile(simulate, JSON.stringify({ diskBytes: 10 * 1024 ** 3 - 1 }))
  await expect.poll(() => existsSync(kept)).toBe(false)
})
