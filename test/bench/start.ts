import { execFile } from 'node:child_process'
import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { promisify } from 'node:util'
import { builtProgram } from '../../src/util/program-files.ts'
import { type Measurement, median } from './measurement.ts'

const RUNS = 3

/** Wall time of the first command in an empty home directory. */
export async function benchStart(): Promise<readonly Measurement[]> {
  return [await measure('map echo ::: a', 2, /^a\n$/), await measure('up', 3, /this machine works/)]
}

async function measure(command: string, goalSeconds: number, expected: RegExp): Promise<Measurement> {
  const times: number[] = []
  for (let i = 0; i < RUNS; i++) times.push(await secondsOf(command.split(' '), expected))
  return {
    name: `first "nightshift ${command}", median of ${RUNS}`,
    value: `${median(times).toFixed(2)} s`,
    baseline: `the goal of ${goalSeconds} s`,
    ratio: goalSeconds / median(times),
    goal: 1
  }
}

async function secondsOf(args: readonly string[], expected: RegExp): Promise<number> {
  const home = await mkdtemp(join(tmpdir(), 'nightshift-bench-'))
  const env = { HOME: home, PATH: process.env['PATH'], DOCKER_HOST: process.env['DOCKER_HOST'] }
  const run = async (...words: readonly string[]): Promise<string> =>
    (await promisify(execFile)(process.execPath, [builtProgram('cli/main.js'), ...words], { env, cwd: home })).stdout
  try {
    const start = performance.now()
    const output = await run(...args)
    if (!expected.test(output)) throw new Error(`unexpected output: ${output}`)
    return (performance.now() - start) / 1000
  } finally {
    await run('down')
    await rm(home, { recursive: true, force: true })
  }
}
