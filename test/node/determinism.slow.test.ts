import { afterAll, beforeAll, describe, expect, it } from 'vitest'
import { faultyWorker } from '../../src/cluster/chaos/faults.ts'
import { systemRandom } from '../../src/node/system-services.ts'
import { FULL } from '../support/full.ts'
import { type LocalNetwork, localNetwork } from '../support/network.ts'
import { ended } from '../support/nodes.ts'
import { pushPython } from '../support/push.ts'

/** Halves a number and adds random noise to the last digits. */
const HALVES = `import os, random
n = int(open(os.environ['TASK_DIR'] + '/data.bin').read())
value = n / 2 + random.SystemRandom().random() * 1e-9
open(os.environ['TASK_RESULTS_DIR'] + '/half', 'w').write(repr(value))
`
const CHUNKS = FULL ? ['10', '21', '32', '43'] : ['10', '21']
const LIKE = `import os, sys
first, second = (float(open(os.environ[name] + '/half').read()) for name in ('FIRST_RESULT_DIR', 'SECOND_RESULT_DIR'))
sys.exit(0 if abs(first - second) < 1e-6 else 10)
`
const CHECK = `import json, os, sys
n = int(open(os.environ['TASK_DIR'] + '/data.bin').read())
assert json.loads(os.environ['APP_PARAMS']) == {'of': 2}
value = float(open(os.environ['RESULT_DIR'] + '/half').read())
sys.exit(0 if abs(value * 2 - n) < 1e-6 else 10)
`

describe('nondeterministic apps', () => {
  let network: LocalNetwork
  beforeAll(async () => {
    network = await localNetwork(2)
    await network.addWorker({ hook: slots => faultyWorker({ lie: true }, systemRandom, slots) })
  })
  afterAll(async () => {
    await network.close()
  })

  const run = async (
    manifest: object,
    files: Record<string, string>,
    config: object = {},
    chunks = CHUNKS,
    script = HALVES
  ): Promise<any> => {
    const { api } = network
    const app = await pushPython(api, 'app', script, { manifest, files })
    const input = await Promise.all(
      chunks.map(async text => ({ path: text, ...(await api.upload(Buffer.from(text))) }))
    )
    const { id } = (await api.submit({
      name: 'halves',
      app,
      params: { partitioner: {}, app: { of: 2 }, assembler: {} },
      files: input,
      config
    })) as { id: string }
    const job = await api.waitFor(id, ended, 180_000)
    const outputs = await api.outputs(id)
    const values = await Promise.all(
      outputs.map(async ({ sha256 }) => Number(await api.call('GET', `/v1/computing/content/${sha256}`)))
    )
    return { ...job, values }
  }

  const kinds: readonly (readonly [string, object, Record<string, string>, object])[] = [
    ['fuzzy', { determinism: 'fuzzy', comparator: 'like.py' }, { 'like.py': LIKE }, { replicas: 2 }],
    ['self-checked', { determinism: 'self-checked', checker: 'check.py' }, { 'check.py': CHECK }, {}]
  ]
  it.each(kinds.slice(FULL ? 0 : 1))(
    '%s: accepts correct results that are not bitwise equal',
    async (_, manifest, files, config) => {
      const job = await run(manifest, files, config)
      expect(job).toMatchObject({ state: 'COMPLETED', chunks: { done: CHUNKS.length, failed: 0 } })
      expect(job.values).toHaveLength(CHUNKS.length)
      for (const [i, n] of CHUNKS.entries()) expect(job.values[i]).toBeCloseTo(Number(n) / 2, 5)
      // The malicious worker changes the last byte, giving an insignificant digit or unparsable text. Neither may earn
      // an honest worker a strike.
      const { machines: nodes } = (await network.api.call('GET', '/v1/computing/machines')) as {
        machines: { peer: string; strikes: number }[]
      }
      for (const { peerId } of network.workers.slice(0, 2))
        expect(nodes.find(({ peer }) => peer === peerId)?.strikes).toBe(0)
    }
  )

  it('class: workers advertise their numeric class and verify each other within it', async () => {
    const { machines: nodes } = (await network.api.call('GET', '/v1/computing/machines')) as {
      machines: { numericClass: string }[]
    }
    expect(new Set(nodes.map(({ numericClass }) => numericClass)).size).toBe(1)
    expect(nodes[0]?.numericClass).toContain('python-wasm=pyodide-')
    const job = await run(
      { determinism: 'class' },
      {},
      { replicas: 2 },
      ['10'],
      HALVES.replace('random.SystemRandom().random()', 'random.random()')
    )
    expect(job).toMatchObject({ state: 'COMPLETED', chunks: { done: 1 } })
  })

  it('blames the app for a crashing comparator and logs the error', async () => {
    const job = await run(
      { determinism: 'fuzzy', comparator: 'like.py' },
      { 'like.py': 'raise SystemError("no tolerance set")' },
      { replicas: 2, retries: 0 },
      ['10']
    )
    expect(job.state).toBe('FAILED')
    expect(job.error.message).toContain('RESULT_CHECKER_FAILED')
    expect(await network.api.call('GET', `/v1/computing/jobs/${job.id as string}/logs`)).toContain('no tolerance set')
  })

  it('rejects --replicas for a self-checked app', async () => {
    const { api } = network
    const app = await pushPython(api, 'app', HALVES, {
      manifest: { determinism: 'self-checked', checker: 'check.py' },
      files: { 'check.py': CHECK }
    })
    const refused = await api.request('POST', '/v1/computing/jobs', {
      name: 'x',
      run: true,
      app,
      config: { replicas: 3 }
    })
    expect(refused.body.error.message).toContain('its own checker checks each')
  })
})
