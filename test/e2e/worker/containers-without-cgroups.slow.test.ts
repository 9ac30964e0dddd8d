import { readFile, writeFile } from 'node:fs/promises'
import { afterAll, afterEach, beforeAll, expect, it } from 'vitest'
import type { Finding } from '../../../src/model/findings.ts'
import { SAMPLED_LIMITS, SAMPLING_NOT_OPTED_IN } from '../../../src/runtime/containers/exposure.ts'
import type { WorkerStatus } from '../../../src/worker/reports.ts'
import { GPUS_NEED_ENGINE } from '../../../src/worker/withheld.ts'
import { archiveOf, busyboxLayer, makeImage, tar } from '../../containers/support/image.ts'
import { until } from '../../support/command.ts'
import { StandInGpus } from '../../support/gpus.ts'
import { UserMachines } from '../../support/user-machines.ts'

// A lab, and a volunteer who has no root, no container engine and no cgroups.

const VOLUNTEER = { on: 'host1' } as const
const QUESTION = '[y/N]'
let machines: UserMachines
let worker: string
let gpuVariables: string

/** Starts a node, and returns a function that gives what it has printed, once that includes `ready`. */
async function start(script: string, ready: string, where = {}): Promise<() => string> {
  const node = machines.start(script, where)
  let printed = ''
  for (const stream of [node.stdout, node.stderr]) stream?.on('data', (part: Buffer) => (printed += part.toString()))
  await until(() => Promise.resolve(printed.includes(ready) || node.exitCode !== null), 120_000)
  expect(printed).toContain(ready)
  return () => printed
}

/** Starts the worker in a terminal where a "y" has been typed, and waits until it is connected. */
async function startAndAgree(flags = ''): Promise<string> {
  const keyboard = 'rm -f keys; mkfifo keys; exec 3<> keys; echo y >&3'
  const script = `${keyboard}; ${gpuVariables} exec script -qfc '${worker} ${flags}' /dev/null <&3`
  return (await start(script, 'takes work from there', VOLUNTEER))()
}

async function status(): Promise<WorkerStatus> {
  return JSON.parse(await machines.output('nightshift status --output json', VOLUNTEER)) as WorkerStatus
}

async function untilPrinted(command: string, text: string): Promise<void> {
  await until(async () => (await machines.output(command)).includes(text), 60_000)
}

/** Writes a container app, and runs a `job` command on it. */
async function job(command: string, name: string, script: string, needs = {}, container = 'box:1') {
  const manifest = {
    name,
    version: '1.0',
    platform: 'docker',
    entrypoint: 'main.sh',
    platform_config: { container },
    device_requirements: needs
  }
  await machines.output(`mkdir -p ${name}/app; seq 5 > numbers.txt`)
  await writeFile(machines.path(name, 'manifest.json'), JSON.stringify(manifest))
  await writeFile(machines.path(name, 'app/main.sh'), script)
  const { code, stdout, stderr } = await machines.run(
    `NIGHTSHIFT_TRUSTED_FOLDERS=$PWD/${name} nightshift job ${command} --app ${name} --input numbers.txt --replicas 1`
  )
  return { code, printed: stdout + stderr }
}

beforeAll(async () => {
  machines = await UserMachines.make()
  await machines.addMachine('host1')
  const address = /\/ip4\/11\.22\.33\.1\/tcp\/\d+/
  const banner = await start(
    'exec nightshift coordinator --admit anyone --no-containers --no-mdns --no-dht',
    '/ip4/11.22.33.1/'
  )
  // the default profile would pause under the load of other tests
  worker = `nightshift worker --peer ${address.exec(banner())?.[0]} --profile always --no-mdns --no-dht`
  await writeFile(machines.path('box.tar'), await archiveOf(makeImage([await busyboxLayer()]), 'box:1'))
  await machines.output('nightshift image import box.tar --name box:1')
  const { root } = new StandInGpus(machines.path('gpus'))
  gpuVariables = `NIGHTSHIFT_GPU_ROOT=${root} PATH=${root}/bin:$PATH`
})
afterEach(async () => await machines.kill('worker'))
afterAll(async () => await machines.close())

it('does not ask for consent that could not take effect', async () => {
  expect(await startAndAgree('--runtime runsc')).not.toContain(QUESTION)
  expect((await status()).containersRefused?.text).toContain('runsc')
})

it('does not extend a saved consent to sampled limits, and tells the lab why', async () => {
  await machines.output(
    'for dir in $(find . -name identity.key -printf "%h\n"); do echo yes > $dir/containers-of-others; done',
    VOLUNTEER
  )
  await start(`exec ${worker} --log-format text`, 'takes work from there', VOLUNTEER)
  expect((await status()).containersRefused).toEqual(SAMPLING_NOT_OPTED_IN)
  expect((await job('plan --explain', 'planned', 'true')).printed).toContain(SAMPLING_NOT_OPTED_IN.remedy)
})

it('says what is not limited, then runs an image and stops one that takes too much memory', async () => {
  const printed = await startAndAgree()
  expect(printed.slice(0, printed.indexOf(QUESTION) + 1)).toContain(SAMPLED_LIMITS)
  expect((await status()).containersUnenforced).toBe(SAMPLED_LIMITS)

  const summed = await job(
    'run --timeout 60 --out sum',
    'adder',
    `awk '{s += $1} END {print s}' $TASK_DIR/data.bin > $TASK_RESULTS_DIR/sum`
  )
  expect(summed.code, summed.printed).toBe(0)
  expect(await readFile(machines.path('sum/sum'), 'utf8')).toBe('15\n')

  const hog = `awk 'BEGIN {s = "x"; while (length(s) < 500000000) s = s s; system("sleep 60")}'`
  const { printed: submitted } = await job('run --detach', 'hog', hog)
  const id = /\bj-\w{16}/.exec(submitted)?.[0]
  const tasks = `nightshift job tasks ${id} --output json`
  await untilPrinted(tasks, '"FAILED"')
  expect(await machines.output(tasks)).toContain('MEMORY_EXCEEDED')
  await machines.output(`nightshift job abort ${id}`)
})

it('refuses an image that exceeds its limit without downloading it', async () => {
  const flags = '--containers-of-others --max-image-size 0.002 --log-format text'
  const printed = await start(`exec ${worker} ${flags}`, 'takes work from there', VOLUNTEER)
  const zeros = await tar([{ name: 'zeros', content: '\0'.repeat(4 * 1024 ** 2) }])
  await writeFile(machines.path('big.tar'), await archiveOf(makeImage([zeros]), 'big:1'))
  await machines.output('nightshift image import big.tar --name big:1')
  const { printed: submitted } = await job('run --detach', 'big', 'true', { min_vram: 40 }, 'big:1')
  const id = /\bj-\w{16}/.exec(submitted)?.[0]
  await untilPrinted(`nightshift job explain ${id} --output json`, 'IMAGE_REFUSED')
  expect(printed()).not.toContain('Fetching the image')
  expect(await machines.output(`nightshift job describe ${id}; nightshift job abort ${id}`)).toContain('min_vram')
})

it('map says at once that volunteers need an image, and passes its budget on', async () => {
  const withoutImage = await machines.run('nightshift map --trust open echo ::: a')
  expect(withoutImage.code).not.toBe(0)
  expect(withoutImage.stderr).toMatch(/NS_E_USAGE[^]*--image/)
  const beyondBalance = await machines.run('nightshift map --trust open --image box:1 --budget 999999999 echo ::: a')
  expect(beyondBalance.stderr).toContain('NS_E_FUNDS')
})

it('tells both sides why the GPUs are not lent', async () => {
  const printed = await startAndAgree()
  expect(printed).not.toContain(QUESTION)
  expect(printed).toContain(GPUS_NEED_ENGINE.remedy)
  expect((await status()).gpusRefused).toEqual(GPUS_NEED_ENGINE)
  const { stdout } = await machines.run(`${gpuVariables} nightshift doctor --output json`, VOLUNTEER)
  const remedies: unknown[] = []
  JSON.parse(stdout, (_, value: Partial<Finding> | null) => {
    if (value?.code === 'GPU') remedies.push(value.remedy)
    return value
  })
  expect(remedies).toContain(GPUS_NEED_ENGINE.remedy)
  expect((await job('plan --explain', 'trainer', 'true', { gpu: 1 })).printed).toContain(GPUS_NEED_ENGINE.remedy)
})
