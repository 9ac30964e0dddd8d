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
const PLACES = 'snakemake --executor nightshift -j 16 -s "$fixtures/places.smk"'
const FLAGS_OF_MAP = / --(memory|in-place|checkpoint|write)\b/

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

it("gives the local executor's files, and then finds nothing to do", async () => {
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
  expect(stderr).toMatch(/raise mem_mb[^]*reached step 2/)
  expect(stderr).not.toMatch(FLAGS_OF_MAP)
  expect((await run('resources', 'ls; cat logs/*')).stdout).toBe('logs\nreached step 2\n')
})

it('lets rules write where --nightshift-write says, and recommends it', async () => {
  const refused = await run('write', `mkdir -p ~/one ~/'t wo' ~/.cache/tool; ${PLACES} elsewhere`)
  expect(refused.code).toBe(1)
  expect(refused.stderr).toContain('--nightshift-write DIR')
  expect(refused.stderr).not.toMatch(FLAGS_OF_MAP)
  const { stdout, stderr } = await run(
    'write',
    `rm ~/.cache/tool/x # the cache is the real one, also for a rule that fails
    ${PLACES} elsewhere --nightshift-write ~/one '../t wo' ~/.cache/tool
    mkdir profile; echo 'nightshift-write: [~/one, ~/t wo, ~/.cache/tool]' >profile/config.yaml
    ${PLACES} elsewhere --profile ./profile
    cat ~/one/x ~/'t wo'/x ~/.cache/tool/x | wc -l`
  )
  expect(stdout, stderr).toBe('6\n')
})

it.each([
  ['--nightshift-write missing', '/missing is not a directory'],
  ['--immediate-submit --notemp', '--immediate-submit'],
  ['--shared-fs-usage input-output persistence', '--shared-fs-usage']
])('refuses %s', async (options, named) => {
  expect(await run('refused', `${PLACES} elsewhere ${options}`)).toMatchObject({
    code: 1,
    stderr: expect.stringContaining(named)
  })
})

it("lets rules write to Snakemake's temporary, shadow and cache directories", async () => {
  const { stdout, stderr } = await run(
    'own-directories',
    `mkdir ~/outputs; export SNAKEMAKE_OUTPUT_CACHE=~/outputs
    ${PLACES} temporary shadowed cached-1.txt --shadow-prefix ~/shadows --cache
    ${PLACES} cached-2.txt --cache cached
    cat temporary.txt shadowed.txt cached-*; sort ~/outputs/*`
  )
  expect(stdout, stderr).toMatch(/^\S+\/scratch\/tmp\S+\n\S+\/shadows\/shadow\/\S+\n1\n2\n1\n2\n$/)
  expect(stderr).not.toContain('another value')
})

it('passes a wildcard with a comma, and names a variable that differs when the Snakefile is read again', async () => {
  const { stdout, stderr } = await run('again', `${PLACES} timed-a,b.txt --config random=1; cat timed-a,b.txt`)
  expect(stdout, stderr).toBe('a,b\n')
  expect(stderr).toMatch(/nightshift: .* for RUN;/)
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
