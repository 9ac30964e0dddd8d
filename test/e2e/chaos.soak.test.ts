import { once } from 'node:events'
import { readFile, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { afterEach, beforeEach, describe, expect, it } from 'vitest'
import { ChaosCluster } from '../../src/cluster/chaos/chaos-cluster.ts'
import { type ChaosRig, chaosRig, worker } from '../support/chaos.ts'
import { SOAK, TEST_SEED } from '../support/full.ts'

/** One worker of each kind, and some honest ones. */
const ALL_BEHAVIOURS = [
  '--liars',
  '1',
  '--on-off',
  '1',
  '--secretive',
  '1',
  '--flaky',
  '1',
  '--slow',
  '1',
  '--partitioned',
  '1',
  '--killed',
  '1',
  '--frozen',
  '1',
  '--workers',
  '11'
]

describe('cluster chaos', () => {
  let rig: ChaosRig
  beforeEach(async () => {
    rig = await chaosRig()
  })
  afterEach(async () => {
    await rig.close()
  })

  it.each(SOAK ? [1, 2, 3] : [1 + (TEST_SEED % 3)])(
    'produces correct output and a balanced ledger under all faults (seed %i)',
    async seed => {
      const { code, report, stderr } = await rig.run(
        100,
        ...ALL_BEHAVIOURS,
        '--kill-coordinator',
        '3',
        '--latency',
        '20',
        '--jitter',
        '30',
        '--resets',
        '4',
        '--bandwidth',
        '4096',
        '--seed',
        String(seed),
        '--duration',
        '120'
      )
      expect(report.verdict, stderr).toEqual({ end: 'right', reasons: [] })
      expect(code).toBe(0)
      expect(report.comparison).toEqual({ compared: 100, wrong: [], erratic: [], sameOutput: true })
      for (const behaviour of ['liar', 'secretive'] as const)
        expect(worker(report, behaviour).verified, behaviour).toBe(0)
      for (const behaviour of ['slow', 'partitioned', 'killed', 'frozen'] as const)
        expect(worker(report, behaviour).banned, `${behaviour} is honest`).toBe(false)
      expect(worker(report, 'frozen').suffered.freezes).toBeGreaterThan(0)
      expect(await rig.processes()).toEqual([])
      expect(await rig.leftovers()).toEqual([])
    },
    600_000
  )

  it('exits with 4 if a malicious majority gets wrong results accepted', async () => {
    const { code, report } = await rig.run(20, '--workers', '6', '--liars', '6', '--replicas', '2', '--seed', '1')
    expect(report.verdict.end).toBe('wrong')
    expect(report.comparison?.wrong).toHaveLength(20)
    expect(report.comparison?.sameOutput).toBe(false)
    expect(code).toBe(4)
  })

  it('blames a failing or nondeterministic app', async () => {
    const broken = join(rig.dir, 'hasher', 'app', 'main.py')
    const manifest = {
      name: 'hasher',
      version: '1.0',
      type: 'app',
      description: '',
      entrypoint: 'main.py',
      platform: 'python-wasm'
    }
    await writeFile(join(rig.dir, 'hasher', 'manifest.json'), JSON.stringify(manifest))
    await writeFile(broken, "raise SystemExit('no cheese')\n")
    const failed = await rig.run(2, '--workers', '2', '--seed', '1')
    expect(failed).toMatchObject({
      code: 3,
      report: {
        verdict: {
          end: 'job-failed',
          reasons: [expect.stringMatching(/no cheese[^]*the reference run failed too/) as string]
        }
      }
    })
    await writeFile(
      broken,
      "import os\nopen(os.path.join(os.environ['TASK_RESULTS_DIR'], 'out'), 'w').write(os.environ['JOB_ID'])\n"
    )
    const erratic = await rig.run(2, '--workers', '2', '--seed', '1')
    expect(erratic).toMatchObject({
      code: 1,
      report: {
        verdict: { end: 'error', reasons: [expect.stringContaining('the app gives other results each time') as string] }
      }
    })
  })

  it('survives wrong results, kills and partitions, and cleans up', async () => {
    const { code, report, stderr } = await rig.run(
      40,
      '--workers',
      '4',
      '--liars',
      '1',
      '--killed',
      '1',
      '--partitioned',
      '1',
      '--kill-coordinator',
      '1',
      '--latency',
      '5',
      '--jitter',
      '5',
      '--seed',
      '5'
    )
    expect(report.verdict, stderr).toEqual({ end: 'right', reasons: [] })
    expect(code).toBe(0)
    expect(report.job).toMatchObject({ state: 'COMPLETED', chunks: { total: 40, done: 40, failed: 0 } })
    expect(report.comparison).toEqual({ compared: 40, wrong: [], erratic: [], sameOutput: true })
    expect(report.ledger.problems).toEqual([])
    expect(report.coordinator).toMatchObject({ kills: 1, deaths: 0 })
    expect(worker(report, 'liar')).toMatchObject({ verified: 0, paid: '0' })
    expect(worker(report, 'killed').suffered.kills).toBeGreaterThan(0)
    expect(worker(report, 'partitioned').suffered.partitions).toBeGreaterThan(0)
    expect(report.workers.reduce((sum, { run }) => sum + run, report.coordinator.run)).toBeGreaterThanOrEqual(40)
    expect(await rig.processes()).toEqual([])
    expect(await rig.leftovers()).toEqual([])
  })

  it('routes all worker traffic through the proxies, also after resets and a restart', async () => {
    const cast = { liar: 0, 'on-off': 0, secretive: 0, flaky: 0, slow: 0, partitioned: 0, killed: 0, frozen: 0 }
    const options = {
      seed: 1,
      workers: 2,
      cast,
      coordinatorKills: 0,
      latencyMs: 0,
      jitterMs: 0,
      bandwidth: 0,
      resetsPerMinute: 0,
      durationMs: 1000
    }
    const cluster = await ChaosCluster.open(join(rig.dir, 'cluster'), options, false, new AbortController().signal)
    try {
      const connected = async (): Promise<number> =>
        (await (await cluster.api()).get<{ workers: number }>('/v1/computing/status')).workers
      const links = (): readonly number[] => cluster.workers.flatMap(({ link }) => link.outgoing).sort()
      const onlyByLinks = async (): Promise<void> => {
        await expect.poll(connected, { timeout: 30_000 }).toBe(2)
        const port = Number(/\/tcp\/(\d+)/.exec(cluster.coordinator.addresses[0] ?? '')?.[1])
        await expect.poll(async () => await establishedWith(port)).toEqual(links())
        expect(links()).toHaveLength(2)
      }
      await onlyByLinks()
      for (const { link } of cluster.workers) expect(link.reset()).toBe(1)
      await expect
        .poll(() => cluster.workers.map(({ link }) => link.stats.connections), { timeout: 30_000 })
        .toEqual([2, 2])
      await onlyByLinks()
      await cluster.coordinator.kill()
      await cluster.restartCoordinator()
      await onlyByLinks()
    } finally {
      await cluster.close()
    }
  })

  it.each(['SIGKILL', 'SIGINT'] as const)(
    'leaves no process behind after %s, not even a frozen one',
    async signal => {
      const run = rig.start(...(await rig.job(400)), '--workers', '3', '--frozen', '2', '--seed', '1')
      let log = ''
      run.stderr?.on('data', (part: Buffer) => {
        log += part.toString()
      })
      await expect.poll(() => log, { timeout: 60_000, interval: 10 }).toContain('is frozen')
      run.kill(signal)
      const [code] = (await once(run, 'exit')) as [number | null]
      expect(code).toBe(signal === 'SIGINT' ? 1 : null)
      await expect.poll(rig.processes, { timeout: 20_000 }).toEqual([])
      if (signal === 'SIGINT') {
        expect(log).toContain('NS_E_ABORTED')
        expect(await rig.leftovers()).toEqual([])
      }
    },
    120_000
  )
})

/** Peer ports of established local connections to `port`. */
async function establishedWith(port: number): Promise<readonly number[]> {
  const lines = (await readFile('/proc/net/tcp', 'utf8'))
    .trim()
    .split('\n')
    .slice(1)
    .map(line => line.trim().split(/\s+/))
  const portOf = (address = ''): number => parseInt(address.split(':')[1] ?? '', 16)
  return lines
    .filter(([, local, , state]) => state === '01' && portOf(local) === port)
    .map(([, , remote]) => portOf(remote))
    .sort()
}
