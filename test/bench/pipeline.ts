import { strictEqual } from 'node:assert'
import buildWhenChanged from '../support/build.ts'
import { installSnakemake, WITH_SNAKEMAKE } from '../support/snakemake.ts'
import { UserMachines } from '../support/user-machines.ts'
import type { Measurement } from './measurement.ts'

const NIGHTSHIFT = '--executor nightshift -j 16'

/** 40 rules of 2 s under Snakemake's local executor and under Nightshift. Each machine has one core. */
export async function benchPipeline(): Promise<readonly Measurement[]> {
  buildWhenChanged()
  const machines = await UserMachines.make()
  // the nodes are daemons, which a signal to this process does not reach
  for (const signal of ['SIGINT', 'SIGTERM']) process.once(signal, () => void machines.kill())
  try {
    await installSnakemake(machines)
    const local = await measure(machines, 'local', '--cores 1')
    await machines.up('taskset -c 0')
    const one = await measure(machines, 'one', NIGHTSHIFT)
    await machines.joinDesktop('taskset -c 1')
    const two = await measure(machines, 'two', NIGHTSHIFT)
    const compared = (name: string, seconds: number, goal: number): Measurement => ({
      name,
      value: `${seconds.toFixed(1)} s`,
      baseline: `local executor ${local.toFixed(1)} s`,
      ratio: local / seconds,
      goal
    })
    return [compared('Snakemake on one machine', one, 1 / 1.3), compared('Snakemake on two machines', two, 1.7)]
  } finally {
    await machines.close()
  }
}

/** Seconds for the whole `snakemake` command. */
async function measure(machines: UserMachines, cwd: string, options: string): Promise<number> {
  const script = `${WITH_SNAKEMAKE}\ntaskset -c 0 snakemake -s "$checkout/test/bench/pipeline.smk" ${options}`
  const startedAt = performance.now()
  await machines.output(script, { cwd })
  const seconds = (performance.now() - startedAt) / 1000
  strictEqual(await machines.output('cat out/{0..39}.txt', { cwd }), [...Array(40).keys()].join(''))
  return seconds
}
