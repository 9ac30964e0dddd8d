import { readdir, readFile, writeFile } from 'node:fs/promises'
import { afterAll, beforeAll, expect, it, vi } from 'vitest'
import type { JobCosts } from '../../../src/coordinator/reports/costs.ts'
import type { JobView } from '../../../src/model/job-view.ts'
import { archiveOf, busyboxLayer, makeImage } from '../../containers/support/image.ts'
import { until } from '../../support/command.ts'
import { UserMachines } from '../../support/user-machines.ts'

// A coordinator and two contributors, each unprivileged and with an address of its own.

const CONTRIBUTORS = ['contributor1', 'contributor2'] as const
let machines: UserMachines

/** Starts a node, and returns the first match of `pattern` in what it prints. */
async function startNode(command: string, pattern: RegExp, on?: (typeof CONTRIBUTORS)[number]): Promise<string> {
  const node = machines.start(`exec nightshift ${command} 2>&1`, { on: on ?? 'laptop' })
  let printed = ''
  for (const stream of [node.stdout, node.stderr]) stream?.on('data', (part: Buffer) => (printed += part.toString()))
  await until(() => Promise.resolve(pattern.test(printed) || node.exitCode !== null), 120_000)
  expect(printed).toMatch(pattern)
  return pattern.exec(printed)?.[0] ?? ''
}

async function json<T>(command: string, on?: (typeof CONTRIBUTORS)[number]): Promise<T> {
  return JSON.parse(await machines.output(`nightshift ${command} --output json`, { on: on ?? 'laptop' })) as T
}

/** Runs a container app on four chunks. Like ByteNite's manifests, its manifest has no `determinism`. */
async function runApp(name: string, command: string) {
  const manifest = {
    name,
    version: '1.0',
    platform: 'docker',
    entrypoint: 'main.sh',
    platform_config: { container: 'box:1' }
  }
  const { code, stdout, stderr } = await machines.run(`
    mkdir -p ${name}/app
    echo '${JSON.stringify(manifest)}' > ${name}/manifest.json
    echo '${command} > $TASK_RESULTS_DIR/$CHUNK_NUMBER.txt' > ${name}/app/main.sh
    seq 1000 > numbers.txt
    NIGHTSHIFT_TRUSTED_FOLDERS=$PWD/${name} nightshift job run --app ${name} --partitioner lines \\
      --param partitioner.count=250 --input numbers.txt --out ${name}-result --timeout 200`)
  expect(code, stderr).toBe(0)
  const id = /\bj-\w{16}/.exec(stdout + stderr)?.[0] ?? ''
  const files = (await readdir(machines.path(`${name}-result`))).filter(file => file.endsWith('.txt')).sort()
  return {
    stderr,
    results: await Promise.all(files.map(file => readFile(machines.path(`${name}-result`, file), 'utf8'))),
    job: await json<JobView>(`job describe ${id}`)
  }
}

beforeAll(async () => {
  machines = await UserMachines.make()
  const address = await startNode('coordinator --admit anyone', /\/ip4\/11\.22\.33\.1\/tcp\/\d+/)
  await writeFile(machines.path('box.tar'), await archiveOf(makeImage([await busyboxLayer()]), 'box:1'))
  await machines.output('nightshift image import box.tar --name box:1')
  for (const name of CONTRIBUTORS) {
    await machines.addContributor(name)
    // the default profile would pause under the load of other tests
    await startNode(`worker --peer ${address} --containers-of-others --profile always`, /docker/, name)
  }
  await until(async () => {
    const { nodes } = await json<{ nodes: { platforms: string[] }[] }>('node list')
    return nodes.filter(({ platforms }) => platforms.includes('docker')).length === CONTRIBUTORS.length
  })
})
afterAll(async () => await machines.close())

it('runs a container app on two contributors and pays both', async () => {
  const { job, results } = await runApp('first', 'head -n 1 $TASK_DIR/data.bin')
  expect(results).toEqual(['1\n', '251\n', '501\n', '751\n'])
  expect(job).toMatchObject({ warnings: [], disputes: 0 })
  expect(job.verification.achieved).toBeGreaterThanOrEqual(99)
  // the last payment receipts may still be in transit
  await vi.waitFor(async () => {
    let total = 0
    for (const name of CONTRIBUTORS) {
      const { days } = await json<{ days: { earned: string }[] }>('wallet earnings', name)
      const earned = days.reduce((sum, day) => sum + Number(day.earned), 0)
      expect(earned).toBeGreaterThan(0)
      total += earned
    }
    // each amount is rounded to nine decimals
    expect(total).toBeCloseTo(Number(job.cost), 8)
  })
})

it('reports an app with a random seed, and blames no contributor', async () => {
  const { job, results, stderr } = await runApp('random', 'head -c 4096 /dev/urandom | tr -dc a-z')
  expect(new Set(results).size).toBe(4)
  expect(job).toMatchObject({ strikes: 0, verification: { suspect: true, achieved: 0 } })
  expect(stderr.match(/warning: .*CHUNK_SEED.*"determinism"/g)).toHaveLength(1)
  const { costs } = await json<{ costs: JobCosts }>(`job explain ${job.id}`)
  const codes = costs.workers.flatMap(({ lost }) => Object.keys(lost))
  expect(codes).toContain('NOT_DETERMINISTIC')
  expect(codes).not.toContain('WRONG_RESULT')
})
