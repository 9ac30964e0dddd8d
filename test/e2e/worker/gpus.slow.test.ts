import { mkdir, readdir, readFile, writeFile } from 'node:fs/promises'
import { processCmdline } from '../../../src/runtime/processes.ts'
import { afterAll, beforeAll, expect, it } from 'vitest'
import type { JobView } from '../../../src/model/job-view.ts'
import { until } from '../../support/command.ts'
import { SHOW_GPUS, StandInGpus } from '../../support/gpus.ts'
import { UserMachines } from '../../support/user-machines.ts'

let user: UserMachines
const IN_PROJECT = { cwd: 'project' }

beforeAll(async () => {
  user = await UserMachines.make()
  const machine = new StandInGpus(user.path('gpus'))
  // a real shared object, for the dynamic linker to find
  const libm = /\/\S+\/libm\.so\.6/.exec(await readFile('/proc/self/maps', 'utf8'))?.[0] ?? ''
  machine.write('linked/libnvidia-ml.so.1', await readFile(libm))
  const mount = `  - { containerPath: /lib/libnvidia-ml.so.1, hostPath: ${machine.root}/linked/libnvidia-ml.so.1 }\n`
  await writeFile(user.path('gpus/etc/cdi/nvidia.yaml'), mount, { flag: 'a' })
  machine.write('show.sh', `${SHOW_GPUS}LD_PRELOAD=libnvidia-ml.so.1 grep -om1 libnvidia-ml /proc/self/maps\n`)
  await user.up(`NIGHTSHIFT_GPU_ROOT=${machine.root} PATH=${machine.root}/bin:$PATH`)
})
afterAll(async () => await user.close())

/** The processes that the test of a pause has started. */
async function sleepers(): Promise<readonly number[]> {
  const pids = (await readdir('/proc')).map(Number).filter(Number.isInteger)
  const commands = await Promise.all(pids.map(async pid => (await processCmdline(pid)).join(' ').trim()))
  return pids.filter((_, index) => commands[index] === `sleep 99.${process.pid}`)
}

it('runs one command per GPU, even with a higher -j', async () => {
  const command =
    'g=$CUDA_VISIBLE_DEVICES; mkdir busy$g && touch seen$g && until [ -e seen0 -a -e seen1 ]; do sleep 0.1; done'
  const output = await user.output(
    `nightshift map --gpus 1 -j6 --in-place '${command} && rmdir busy$g && echo $g; : {}' ::: 1 2 3 4 5 6`,
    IN_PROJECT
  )
  expect(output).toMatch(/^([01]\n){6}$/)
})

it('runs the commands with shares of a GPU on one device, and shows what they reserve', async () => {
  const show = 'nightshift node list --output json | grep -o \'"gpusInUse": *0.5\' >/dev/null'
  const command = 'touch share{}; until [ -e shown ]; do sleep 0.1; done; echo $CUDA_VISIBLE_DEVICES'
  const script = `nightshift map --gpus 0.25 -j2 --in-place '${command}' ::: 1 2 &
    until [ -e share1 -a -e share2 ] && ${show}; do sleep 0.2; done; touch shown; wait $!`
  expect(await user.output(script, IN_PROJECT)).toBe('0\n0\n')
})

it.each([
  ['', 'node pause', 'node resume'],
  ['--isolated', 'node pause', 'node resume'],
  ['--isolated', 'config set gpu never', 'config set gpu always']
])('ends a task of "map %s" with a GPU at "%s", and runs it again later', async (option, stop, resume) => {
  const job = user.output(
    `nightshift map ${option} --gpus 0.5 'sleep 9{}.${process.pid} || true; echo done' ::: 9`,
    IN_PROJECT
  )
  await until(async () => (await sleepers()).length > 0)
  await user.output(`nightshift ${stop}`)
  await until(async () => (await sleepers()).length === 0)
  await user.output(`nightshift ${resume}`)
  await until(async () => (await sleepers()).length > 0)
  for (const pid of await sleepers()) process.kill(pid)
  expect(await job).toBe('done\n')
})

it("respects the caller's CUDA_VISIBLE_DEVICES in the sandbox", async () => {
  const script = "CUDA_VISIBLE_DEVICES=GPU-bbbb nightshift map -k --gpus 1 'echo {} $CUDA_VISIBLE_DEVICES' ::: a b"
  expect(await user.output(script, IN_PROJECT)).toBe('a 1\nb 1\n')
})

it('fails a job that needs more GPUs than any machine has', async () => {
  const { code, stdout, stderr } = await user.run('nightshift map --gpus 3 echo ::: a', IN_PROJECT)
  expect(code).not.toBe(0)
  expect(stdout).toBe('')
  expect(stderr).toMatch(/NS_E_NOT_PLACED/)
})

it("runs an app with the requirements of ByteNite's GPU app, which needs more than its min_memory", async () => {
  const device_requirements = { min_memory: 0.5, gpu: ['NVIDIA A100-SXM4-40GB', 'NVIDIA GeForce RTX 4090'] }
  const manifest = { name: 'large', version: '1.0', platform: 'host', entrypoint: 'main.sh', device_requirements }
  const load = `perl -e '$weights = "x"; $weights x= 700e6; sleep 3'`
  await mkdir(user.path('project/large/app'), { recursive: true })
  await writeFile(user.path('project/large/manifest.json'), JSON.stringify(manifest))
  await writeFile(user.path('project/large/app/main.sh'), `${load} && ls /dev/nvidia[0-9] >$TASK_RESULTS_DIR/device`)
  const run = 'cp -r large mine && nightshift job run --app mine --input mine/manifest.json --out loaded'
  expect(await user.output(`${run} >&2 && find loaded -name '*device' -exec cat {} +`, IN_PROJECT)).toBe(
    '/dev/nvidia1\n'
  )
  const { jobs } = JSON.parse(await user.output('nightshift job list --output json')) as { jobs: JobView[] }
  expect(jobs.find(({ app }) => app === 'large@1.0')?.settings?.memoryMiB).toBe(1024)
})

it('gives a host app its device and a driver that the linker finds', async () => {
  const script = 'cp ../gpus/show.sh . && nightshift map --isolated --gpus 1 sh {} ::: show.sh'
  expect(await user.output(script, IN_PROJECT)).toBe('[0] /dev/nvidia1=5 cdi-driver\nlibnvidia-ml\n')
})
