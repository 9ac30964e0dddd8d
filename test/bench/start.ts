import { execFile } from 'node:child_process'
import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { promisify } from 'node:util'
import { builtRelease, mainOf, ROOT } from '../upgrade/releases.ts'
import { type Measurement, median, ROUNDS } from './measurement.ts'

/** Wall time of the first command in an empty home directory, beside that of release 0.3. */
export async function benchStart(): Promise<readonly Measurement[]> {
  return [await measure('map echo ::: a', 2, /^a\n$/), await measure('up', 1, /this machine works/)]
}

async function measure(command: string, goal: number, expected: RegExp): Promise<Measurement> {
  const release = await builtRelease('1d3daaf0')
  const times = { own: [] as number[], released: [] as number[] }
  for (let round = 0; round < ROUNDS; round++) {
    times.own.push(await secondsOf(ROOT, command.split(' '), expected))
    times.released.push(await secondsOf(release, command.split(' '), expected))
  }
  return {
    name: `first "nightshift ${command}", median of ${ROUNDS}`,
    value: `${median(times.own).toFixed(2)} s`,
    baseline: `release 0.3 ${median(times.released).toFixed(2)} s`,
    ratio: median(times.released) / median(times.own),
    goal
  }
}

async function secondsOf(installation: string, args: readonly string[], expected: RegExp): Promise<number> {
  const home = await mkdtemp(join(tmpdir(), 'nightshift-bench-'))
  const env = { HOME: home, PATH: process.env['PATH'], DOCKER_HOST: process.env['DOCKER_HOST'] }
  const run = async (...words: readonly string[]): Promise<string> =>
    (await promisify(execFile)(process.execPath, [mainOf(installation), ...words], { env, cwd: home })).stdout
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
