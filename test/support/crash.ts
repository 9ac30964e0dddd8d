import { createHash } from 'node:crypto'
import { once } from 'node:events'
import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect } from 'vitest'
import { CHUNK, EXPECTED, HASHER, INPUT } from './hasher.ts'
import { Api, ended, type StartedNode, startNode } from './nodes.ts'
import { compileWat, pushWasm } from './wasm.ts'

/** Chunks of a crash test's job. */
const CHUNKS = 12

/** Crash points: each step of a chunk's lifecycle, after the decision, the write and the send. */
export const COORDINATOR_POINTS = [
  'submit',
  'chunks',
  'partitioned',
  'announce',
  'lease',
  'commit',
  'revealRequest',
  'reveal',
  'results-stored',
  'verdict',
  'assemble',
  'assembled',
  'make-receipt',
  'receipt-made'
].flatMap(phases)
export const WORKER_POINTS = ['lease', 'run', 'task-done', 'revealRequest', 'reveal', 'verdict'].flatMap(phases)

function phases(what: string): string[] {
  return ['decided', 'written', 'sent'].map(phase => `${what}:${phase}`)
}

export interface CrashRig {
  readonly dir: string
  readonly start: (
    role: 'coordinator' | 'worker',
    name: string,
    args?: readonly string[],
    crash?: string
  ) => Promise<StartedNode>
  /** Returns the job id, or undefined if the coordinator died before acknowledging. */
  readonly submit: (api: Api, chunks?: number) => Promise<string | undefined>
  /** Asserts correct output, a balanced ledger and no double payment. */
  readonly expectRight: (api: Api, id: string, chunks?: number) => Promise<void>
  /** Successful app runs by worker and chunk, from the worker logs. */
  readonly runs: () => Map<string, number>
  /** The logs of all nodes. */
  readonly logs: () => string
  /** The last log lines of each node, for diagnosing failures. */
  readonly tails: () => string
  readonly close: () => Promise<void>
}

export async function crashRig(): Promise<CrashRig> {
  const dir = await mkdtemp(join(tmpdir(), 'nightshift-crash-'))
  const nodes: { node: StartedNode; name: string }[] = []
  let port = '0'
  return {
    dir,
    start: async (role, name, args = [], crash) => {
      const listen = role === 'coordinator' ? ['--listen', `/ip4/127.0.0.1/tcp/${port}`] : []
      const node = await startNode(
        role,
        join(dir, name),
        ['--no-containers', '--log-level', 'debug', ...listen, ...args],
        crash === undefined ? {} : { NIGHTSHIFT_CRASH: crash }
      )
      nodes.push({ node, name })
      // Pin the port of the first start. Test nodes also listen on an ephemeral port.
      if (role === 'coordinator' && port === '0') port = /\/tcp\/(\d+)/.exec(node.addresses[0] ?? '')?.[1] ?? port
      return node
    },
    submit: async (api, chunks = CHUNKS) => {
      const app = await pushWasm(api, 'hasher', await compileWat(HASHER))
      const input = await api.upload(INPUT.subarray(0, chunks * CHUNK))
      const answer = (await api
        .submit({
          name: 'hashes',
          app,
          partitioner: 'bytes',
          assembler: 'concat',
          params: { partitioner: { size: CHUNK }, app: {}, assembler: { output: 'hashes.bin' } },
          files: [{ path: 'input.bin', ...input }],
          config: { replicas: 2, estimate: 0.05, budget: '5', retries: 20 }
        })
        .catch(() => undefined)) as { id: string } | undefined
      return answer?.id
    },
    expectRight: async (api, id, chunks = CHUNKS) => {
      const job = await api.waitFor(id, ended, 180_000)
      expect(job).toMatchObject({ state: 'COMPLETED', chunks: { total: chunks, done: chunks, failed: 0 } })
      const files = await api.outputs(id)
      expect(files).toEqual([
        expect.objectContaining({
          path: 'hashes.bin',
          sha256: createHash('sha256')
            .update(EXPECTED.subarray(0, chunks * 8))
            .digest('hex')
        })
      ])
      const receipt = await api.request('GET', `/v1/computing/jobs/${id}/receipt`)
      expect(receipt).toMatchObject({ status: 200, body: { statement: { job: id, decided: chunks } } })
      const { accounts, ledger } = (await api.call('GET', '/v1/wallet/accounts')) as {
        accounts: { id: string; balance: string; pending: string }[]
        ledger: { balanced: boolean }
      }
      expect(ledger.balanced).toBe(true)
      const escrow = accounts.find(account => account.id === `escrow:${id}`)
      expect(escrow).toMatchObject({ balance: '0', pending: '0' })
      const { tasks } = (await api.call('GET', `/v1/computing/jobs/${id}/tasks?limit=10000`)) as {
        tasks: { chunk: number; worker: string; state: string }[]
      }
      const paid = tasks.filter(task => task.state === 'SETTLED').map(task => `${task.worker} ${task.chunk}`)
      expect(new Set(paid).size, 'no worker is paid twice for a chunk').toBe(paid.length)
      // More than two if a speculative attempt also agreed.
      for (let chunk = 0; chunk < chunks; chunk++) {
        expect(
          tasks.filter(task => task.state === 'SETTLED' && task.chunk === chunk).length,
          `chunk ${chunk} is paid`
        ).toBeGreaterThanOrEqual(2)
      }
    },
    runs: () => {
      const runs = new Map<string, number>()
      for (const { node, name } of nodes) {
        for (const [, task, ok] of node
          .log()
          .matchAll(/"task":"(t-[^"]+)".*?"ok":(true|false).*?"msg":"the app has run"/g)) {
          if (ok !== 'true') continue
          const chunk = `${name} ${task?.split('-').slice(0, 3).join('-') ?? ''}`
          runs.set(chunk, (runs.get(chunk) ?? 0) + 1)
        }
      }
      return runs
    },
    logs: () => nodes.map(({ node }) => node.log()).join('\n'),
    tails: () =>
      [...new Map(nodes.map(({ node, name }) => [name, node]))]
        .map(
          ([
            name,
            {
              process: { pid, exitCode, signalCode },
              log
            }
          ]) =>
            `${name} (process ${pid ?? '?'}, exit ${exitCode ?? signalCode ?? 'none'}) said last:\n` +
            log().split('\n').slice(-25).join('\n')
        )
        .join('\n'),
    close: async () => {
      await Promise.all(
        nodes.map(async ({ node }) => {
          await node.stop('SIGKILL')
        })
      )
      await rm(dir, { recursive: true, force: true })
    }
  }
}

/** Kills a node at a crash point, restarts it, and asserts that the job is unaffected. */
export async function crashAt(role: 'coordinator' | 'worker', point: string): Promise<void> {
  const rig = await crashRig()
  try {
    const first = await rig.start('coordinator', 'c', [], role === 'coordinator' ? point : undefined)
    const dial = first.addresses.flatMap(address => ['--peer', address])
    const w1 = await rig.start('worker', 'w1', [...dial, '--slots', '1'], role === 'worker' ? point : undefined)
    await rig.start('worker', 'w2', [...dial, '--slots', '1'])
    const api = await Api.of(first.dataDir)
    const victim = role === 'coordinator' ? first : w1
    const gone = once(victim.process, 'exit') as Promise<[number | null, NodeJS.Signals | null]>
    let id = await rig.submit(api)
    const [, signal] = await gone
    expect(signal, `${point} was reached`).toBe('SIGKILL')
    let again = api
    if (role === 'coordinator') {
      const second = await rig.start('coordinator', 'c')
      again = await Api.of(second.dataDir)
      const { data: jobs } = (await again.call('GET', '/v1/computing/jobs')) as { data: { id: string }[] }
      if (id !== undefined) expect(jobs.map(job => job.id)).toContain(id)
      id ??= jobs[0]?.id ?? (await rig.submit(again))
    } else await rig.start('worker', 'w1', [...dial, '--slots', '1'])
    if (id === undefined) throw new Error('the job could not be submitted')
    await rig.expectRight(again, id)
    if (role === 'coordinator') for (const [chunk, times] of rig.runs()) expect(times, `${chunk} ran once`).toBe(1)
  } finally {
    await rig.close()
  }
}
