import { afterAll, beforeAll, expect, it } from 'vitest'
import { installSnakemake, LIST_FILES, WITH_SNAKEMAKE } from '../../support/snakemake.ts'
import { UserMachines } from '../../support/user-machines.ts'

let machines: UserMachines
beforeAll(async () => {
  machines = await UserMachines.make()
  await installSnakemake(machines)
  await machines.up()
})
afterAll(async () => await machines.close())

const PRELUDE = `${WITH_SNAKEMAKE}
fixtures=$checkout/test/e2e/snakemake
await() { for _ in $(seq 2400); do eval "$1" && return; sleep 0.1; done; echo "never true: $1"; }`
const TROUBLES = 'snakemake --executor nightshift -j 16 -s "$fixtures/troubles.smk"'

async function run(cwd: string, script: string) {
  return await machines.run(`${PRELUDE}\n${script}`, { cwd })
}

it("passes Snakemake's test workflows for executors", async () => {
  const { stdout } = await run(
    'upstream',
    'cp "$fixtures/upstream.py" .; python -m pytest -q --basetemp runs upstream.py'
  )
  expect(stdout).toMatch(/^2 passed/m)
})

it("gives the local executor's files, and then finds nothing to do", { timeout: 900_000 }, async () => {
  const workflow = (options: string): string =>
    `cp -r --no-preserve=mode "$fixtures/features" . && (cd features && snakemake ${options}) && ${LIST_FILES}`
  const local = await run('local', workflow('--cores 4'))
  const own = await run('own', workflow('--executor nightshift -j 16'))
  expect(local.stdout, local.stderr).toContain('./outside/copy.txt')
  expect(own.stdout, own.stderr).toBe(local.stdout)
  const again = await run('own/features', 'snakemake --executor nightshift -j 16')
  expect(again.stderr).toContain('Nothing to be done')
})

it('shows the log and the machine of a failed rule, and lets Snakemake retry one', async () => {
  const { code, stderr } = await run('failed', `${TROUBLES} --keep-going broken second_attempt`)
  expect(code).toBe(1)
  expect(stderr).toMatch(/laptop: exit code 7[^]*the reference is missing/)
  const { stdout } = await run('failed', 'ls; cat attempt.*')
  expect(stdout).toBe('attempt.log\nattempt.txt\nbroken.log\n2\n2\n')
})

it('limits a rule to its mem_mb, and runs none without the GPU that it needs', async () => {
  const { code, stderr } = await run('resources', `${TROUBLES} --keep-going greedy on_gpu`)
  expect(code).toBe(1)
  expect(stderr).toContain('525 MiB')
  expect(stderr).toContain('NS_E_NOT_PLACED')
})

it('kills its rules on Ctrl-C, and leaves none of their outputs', async () => {
  const { stdout, stderr } = await run(
    'interrupted',
    `running() { pgrep -u $(id -u) -fx 'sleep 987654' >/dev/null; }
    set -m; ${TROUBLES} endless &
    await running; kill -INT -- -$!; wait $!; echo $?
    await '! running'; ls`
  )
  expect(stdout, stderr).toBe('1\n')
})

it('leaves out a machine that would get only a snapshot', async () => {
  await machines.joinDesktop('NIGHTSHIFT_COMMAND_VIEW=snapshot')
  const { stdout, stderr } = await run('snapshot', `echo 1 >~/marker; ${TROUBLES} where-{1..8}.txt; cat where-*`)
  expect(stdout, stderr).toBe('1\n'.repeat(8))
  expect(stderr).not.toContain('ran on desktop')
})
