import { spawnSync } from 'node:child_process'
import buildWhenChanged from '../../support/build.ts'
import { UserMachines } from '../../support/user-machines.ts'
import { Testbed } from '../transfer/testbed.ts'
import { PACKAGES, PYTHON } from './models.ts'
import { benchBytes, benchFirstTask } from './moving.ts'
import { benchSpeed } from './speed.ts'

const PARTS = {
  speed: async ({ machines }: Testbed) => await benchSpeed(machines),
  first: benchFirstTask,
  bytes: async ({ machines }: Testbed) => await benchBytes(machines)
}

/** Real models on other machines, each of which is a network namespace. Nobody but the benchmark itself is root. */
export async function benchInference(wanted: readonly string[]): Promise<void> {
  const packages = ['ray', ...PACKAGES].join(', ')
  if (process.getuid?.() !== 0 || spawnSync(PYTHON, ['-c', `import ${packages}`]).status !== 0)
    return console.log(`inference: not measured; needs root, and NIGHTSHIFT_BENCH_RAY_PYTHON with ${packages}`)
  buildWhenChanged()
  for (const [name, part] of Object.entries(PARTS)) {
    if (wanted.length > 0 && !wanted.includes(name)) continue
    const testbed = new Testbed(await UserMachines.make())
    // the nodes are daemons, which a signal to this process does not reach
    for (const signal of ['SIGINT', 'SIGTERM']) process.once(signal, () => void testbed.machines.kill())
    try {
      await part(testbed)
    } finally {
      await testbed.close()
    }
  }
}
