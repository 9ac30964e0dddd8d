import { chmod } from 'node:fs/promises'
import { join } from 'node:path'
import { afterAll, beforeAll, expect, it, vi } from 'vitest'
import type { JobView } from '../../src/model/job-view.ts'
import { StandInGpus } from '../support/gpus.ts'
import { type LocalNetwork, localNetwork } from '../support/network.ts'
import { ended } from '../support/nodes.ts'
import { pushPython } from '../support/push.ts'
import { CONTAINERS, importPython } from '../containers/support/python.ts'
import { NO_ENGINE } from '../../src/runtime/containers/container-executor.ts'
import { folder } from '../support/folder.ts'
import { nightshift } from '../support/command.ts'

// The coordinator has no GPU, and does not trust the worker that has one. That treats it as its owner's, only
// because other people's containers get a GPU through Docker or Podman alone.

const APP = `import os, random
assert os.path.exists('/dev/nvidiactl')
open(os.environ['TASK_RESULTS_DIR'] + '/draw', 'w').write(str(random.SystemRandom().random()))
`
const CHECK = `import os, sys
assert not os.path.exists('/dev/nvidiactl')
sys.exit(0 if 0 <= float(open(os.environ['RESULT_DIR'] + '/draw').read()) < 1 else 10)
`
const IN_CONTAINER = { platform: 'docker', container: 'python:3.12-slim' } as const
const WITHOUT_GPU = { sampled: true, plausibility_only: true, device_requirements: {} }

let network: LocalNetwork
beforeAll(async () => {
  network = await localNetwork(0, '1000', { ...CONTAINERS, socket: NO_ENGINE })
  await importPython(network)
  await chmod(network.dir, 0o755)
  await addVolunteer('0')
})
afterAll(async () => await network.close())

/** @param card 0 for an A100, 1 for a T4 */
async function addVolunteer(card: string): Promise<void> {
  const { root } = new StandInGpus(join(network.dir, `gpus-${card}`))
  vi.stubEnv('NIGHTSHIFT_GPU_ROOT', root)
  vi.stubEnv('PATH', `${root}/bin:${process.env['PATH']}`)
  vi.stubEnv('CUDA_VISIBLE_DEVICES', card)
  await network.addWorker({ own: [network.coordinator.peerId] })
  vi.unstubAllEnvs()
}

async function push(config: object | undefined, checker = CHECK): Promise<string> {
  return await pushPython(network.api, 'app', APP, {
    ...IN_CONTAINER,
    manifest: {
      determinism: 'self-checked',
      checker: 'check.py',
      checker_config: config,
      device_requirements: { gpu: 1 }
    },
    files: { 'check.py': checker }
  })
}

async function request(app: string, chunks: number, config = {}): Promise<object> {
  const upload = async (text: string) => ({ path: text, ...(await network.api.upload(Buffer.from(text))) })
  const files = await Promise.all(Array.from({ length: chunks }, async (_, i) => await upload(String(i))))
  return { name: 'draws', app, files, config: { trust: 'open', ...config } }
}

async function run(app: string, chunks: number, config = {}): Promise<JobView> {
  const { id } = (await network.api.submit(await request(app, chunks, config))) as JobView
  return (await network.api.waitFor(id, ended, 120_000)) as JobView
}

it('refuses volunteers if the checker inherits the need for a GPU', async () => {
  const plan = await network.api.call('POST', '/v1/computing/jobs/plan', await request(await push(undefined), 1))
  expect(plan).toMatchObject({ placed: false, refused: [{ reasons: [{ code: 'NOT_TRUSTED' }] }] })
})

it('plans the checks of a checker that needs no GPU', async () => {
  const plan = await network.api.call('POST', '/v1/computing/jobs/plan', await request(await push(WITHOUT_GPU), 4))
  expect(plan).toMatchObject({ placed: true, executions: { typical: 1 }, checker: expect.stringContaining('check.py') })
})

it('gives a GPU app to volunteers, and checks their results without one', async () => {
  expect(await run(await push(WITHOUT_GPU), 4)).toMatchObject({
    state: 'COMPLETED',
    referenceRuns: 0,
    verification: { plausibleOnly: true, coverage: { compared: 4 } }
  })
})

it("says why a volunteer's card is not used", async () => {
  const app = await pushPython(network.api, 'app', APP, {
    ...IN_CONTAINER,
    manifest: { device_requirements: { min_gpu_memory: 80 } }
  })
  const plan = await network.api.call('POST', '/v1/computing/jobs/plan', await request(app, 1))
  expect(plan).toMatchObject({ unusedGpus: [expect.stringMatching(/80GiB.*A100-SXM4-40GB with 40 GiB/)] })
})

it('strikes nobody if the checker exceeds its own time limit', async () => {
  const job = await run(await push({ timeout: 1, device_requirements: {} }, 'import time; time.sleep(30)'), 1)
  expect(job).toMatchObject({ state: 'FAILED', strikes: 0 })
  expect(job.error?.message).toMatch(/RESULT_CHECKER_FAILED.*\b1 s\b/)
})

it('accepts the results of two different cards within a tolerance, without a run of its own', async () => {
  await addVolunteer('1')
  const score = `import os
low_bits = 1e-7 if os.path.exists('/dev/nvidia0') else 0
open(os.environ['TASK_RESULTS_DIR'] + '/score.json', 'w').write(str([0.5 + low_bits]))
`
  const manifest = { device_requirements: { gpu: 0.5 } }
  const app = await pushPython(network.api, 'app', score, { ...IN_CONTAINER, manifest })
  expect(await run(app, 2, { tolerance: 1e-4, replicas: 2 })).toMatchObject({
    state: 'COMPLETED',
    gpus: 0.5,
    executions: 4,
    referenceRuns: 0,
    strikes: 0,
    verification: { checks: { comparisons: 2 } }
  })
})

it.each([{ sample: true }, { timeout: 0 }, { device_requirements: { gpus: 1 } }, true])(
  'refuses the settings %j',
  async config => await expect(push(config as object)).rejects.toThrow('NS_E_MANIFEST_INVALID')
)

it('app test gives the checker its own time limit', async () => {
  const manifest = {
    name: 'slow-check',
    version: '1.0',
    platform: 'host',
    determinism: 'self-checked',
    checker: 'check.sh',
    checker_config: { timeout: 1 }
  }
  const dir = await folder({ 'manifest.json': manifest, 'app/main.sh': 'true', 'app/check.sh': 'sleep 20', input: '1' })
  const { stdout } = await nightshift('app', 'test', dir, '--input', join(dir, 'input'), '--output', 'json')
  expect(JSON.parse(stdout)).toMatchObject({ ok: false, error: { code: 'NS_E_NOT_DETERMINISTIC' } })
})
