import { afterAll, beforeAll, expect, it } from 'vitest'
import { endOf } from '../../support/command.ts'
import { installSnakemake, LIST_FILES, WITH_SNAKEMAKE } from '../../support/snakemake.ts'
import { UserMachines } from '../../support/user-machines.ts'

let machines: UserMachines
beforeAll(async () => {
  machines = await UserMachines.make()
  await installSnakemake(machines)
  await machines.up()
  // The first rules can then run only on the other machine.
  await machines.kill('worker')
  await machines.joinDesktop('', { isBare: true })
})
afterAll(async () => await machines.close())

const workflow = (options: string): string => `${WITH_SNAKEMAKE}
  cp -r --no-preserve=mode "$checkout"/test/e2e/snakemake/variants/. . && snakemake ${options} && ${LIST_FILES}`

it("calls the local executor's variants on two machines, although a worker is killed", async () => {
  const local = await machines.output(workflow('--cores 2'), { cwd: 'local' })
  expect(Number(await machines.output("grep -vc '^#' local/calls/all.vcf"))).toBeGreaterThan(100)

  const snakemake = machines.start(workflow('--executor nightshift -j 16'), { cwd: 'own' })
  const ended = endOf(snakemake)
  await machines.output(`while [ -e /proc/${snakemake.pid} ] && ! pgrep -fx 'sleep 987653'; do sleep 0.2; done`)
  await machines.kill('worker')
  await machines.up()

  const { stdout, stderr } = await ended
  expect(stdout, stderr).toBe(local)
  expect(stderr).toContain('ran on desktop')
  expect(stderr).toContain('ran on laptop')
})
