import { strictEqual } from 'node:assert'
import { execFileSync } from 'node:child_process'
import { once } from 'node:events'
import { existsSync, writeFileSync } from 'node:fs'
import { setTimeout as delay } from 'node:timers/promises'
import { archiveOf, busyboxLayer, makeImage } from '../../containers/support/image.ts'
import buildWhenChanged from '../../support/build.ts'
import { UserMachines } from '../../support/user-machines.ts'
import { median, medianRun, ROUNDS } from '../measurement.ts'
import { CACHE, Testbed, type TimedRun } from './testbed.ts'

/** scripts/test-python installs scikit-learn here. */
const TOOLS = `${CACHE}/python-tools`
const LARGE_MIB = 512
const GIGABIT_MIB = 1e9 / 8 / 1024 ** 2
const PARTS = { read, write, files, identity, link, api, imports, memory }

/** The same work for Nightshift and for ssh. */
interface Race {
  /** runs before each round, and makes the input new to the worker */
  readonly prepare: string
  readonly ours: string
  readonly ssh: string
  /** fails unless both have written the same */
  readonly check?: string
}

const READ: Race = {
  prepare: `[ -e large ] || ${randomMiB(LARGE_MIB)} >large; touch large; remote rm -f large`,
  ours: 'nightshift map cksum ::: large',
  ssh: `remote 'cat >large; cksum large' <large`
}
const WRITE: Race = {
  prepare: 'rm -f ours theirs; remote rm -f made',
  ours: `nightshift map '${randomMiB(LARGE_MIB, '1')} >{}' ::: ours`,
  ssh: `remote '${randomMiB(LARGE_MIB, '1')} >made; cat made' >theirs`,
  check: 'cmp ours theirs'
}

/** Moves data between two machines, in turns with ssh. Needs root. */
export async function benchTransfer(wanted: readonly string[]): Promise<void> {
  buildWhenChanged()
  const bed = new Testbed(await UserMachines.make())
  // the nodes are daemons, which a signal to this process does not reach
  for (const signal of ['SIGINT', 'SIGTERM']) process.once(signal, () => void bed.machines.kill())
  try {
    await bed.start()
    console.log(`idle worker: ${(await bed.time('sleep 1')).worker.peakMiB.toFixed(0)} MiB (goal 150)`)
    for (const [name, part] of Object.entries(PARTS)) if (wanted.length === 0 || wanted.includes(name)) await part(bed)
  } finally {
    await bed.close()
  }
}

/** A command that prints incompressible bytes, faster than /dev/urandom does. */
function randomMiB(count: number, seed = '$SRANDOM'): string {
  return `head -c ${count}M /dev/zero | openssl enc -aes-128-ctr -nosalt -pbkdf2 -k ${seed}`
}

function nodeCosts(runs: readonly TimedRun[]): string {
  const costs = (['coordinator', 'worker'] as const).map(node => {
    const peakMiB = Math.max(...runs.map(run => run[node].peakMiB))
    return `${node} ${median(runs.map(run => run[node].cpuS)).toFixed(2)} CPU s and ${peakMiB.toFixed(0)} MiB`
  })
  return `    ${costs.join(', ')} (goal 300 MiB)`
}

async function race(bed: Testbed, { prepare, ours, ssh, check = 'true' }: Race) {
  const [runs, sshTimes] = [[] as TimedRun[], [] as number[]]
  for (let round = 0; round < ROUNDS; round++) {
    await bed.time(prepare)
    const [run, sshRun] = [await bed.time(ours), await bed.time(ssh)]
    strictEqual(run.stdout, sshRun.stdout)
    await bed.time(check)
    runs.push(run)
    sshTimes.push(sshRun.seconds)
  }
  return { runs, seconds: median(runs.map(({ seconds }) => seconds)), sshSeconds: median(sshTimes) }
}

function printRatio(title: string, ours: number, baseline: string, theirs: number, goal: number): void {
  const ratio = `${(ours / theirs).toFixed(2)} times (goal ${goal})`
  console.log(`${title}: ${ours.toFixed(2)} s, ${baseline} ${theirs.toFixed(2)} s: ${ratio}`)
}

async function compare(bed: Testbed, title: string, goal: number, work: Race): Promise<readonly TimedRun[]> {
  const { runs, seconds, sshSeconds } = await race(bed, work)
  printRatio(title, seconds, 'ssh', sshSeconds, goal)
  console.log(nodeCosts(runs))
  return runs
}

async function read(bed: Testbed): Promise<void> {
  const { machines } = bed
  const runs = await compare(bed, `a command reads ${LARGE_MIB} MiB`, 1.2, READ)
  await bed.time('openssl req -x509 -newkey ed25519 -nodes -subj /CN=desktop -keyout - >~/../ssh/tls.pem')
  const copy = (role: string): string =>
    `node ~/../program/test/bench/transfer/tls-copy.mjs ${role} ${machines.ipOf('desktop')} ~/../ssh/tls.pem large`
  const sendWithTls = async (): Promise<number> => {
    const receiver = machines.start(`timeout 60 ${copy('receive')}`, { on: 'desktop' })
    await once(receiver.stdout ?? receiver, 'data')
    const [{ stdout }] = await Promise.all([bed.time(copy('send')), once(receiver, 'exit')])
    return Number(stdout)
  }
  const [ours, tls] = [median(runs.map(run => run.coordinator.cpuS)), await medianRun(sendWithTls, Number)]
  printRatio('coordinator CPU per GiB', (ours * 1024) / LARGE_MIB, 'TLS in Node', (tls * 1024) / LARGE_MIB, 3)
}

async function write(bed: Testbed): Promise<void> {
  await compare(bed, `a command writes ${LARGE_MIB} MiB`, 1.2, WRITE)
}

async function files(bed: Testbed): Promise<void> {
  await bed.time(`mkdir many; ${randomMiB(80)} | head -c 80000K | split -b 16K -a 4 - many/`)
  await compare(bed, 'a command reads 5,000 files of 16 KiB', 2, {
    prepare: 'touch many/*',
    ours: `nightshift map 'cat {}/* | cksum' ::: many`,
    ssh: `tar c many | remote 'cd $(mktemp -d -p .); tar x; cat many/* | cksum'`
  })
}

async function installIdentityApps(bed: Testbed): Promise<void> {
  const image = 'localhost/busybox:bench'
  writeFileSync(bed.machines.path('busybox.tar'), await archiveOf(makeImage([await busyboxLayer()]), image))
  await bed.time(`nightshift image import ~/busybox.tar --name ${image}`)
  const apps = [
    {
      manifest: { name: 'container', platform: 'docker', platform_config: { container: image }, entrypoint: 'main.sh' },
      source: 'cp $TASK_DIR/data.bin $TASK_RESULTS_DIR'
    },
    {
      manifest: { name: 'python-wasm', platform: 'python-wasm', entrypoint: 'main.py' },
      source:
        'import os, shutil\n' +
        'shutil.copyfile(os.environ["TASK_DIR"] + "/data.bin", os.environ["TASK_RESULTS_DIR"] + "/data.bin")'
    }
  ]
  for (const { manifest, source } of apps)
    await bed.time(`mkdir -p ${manifest.name}/app; cd ${manifest.name}
      echo '${JSON.stringify({ ...manifest, version: '1.0' })}' >manifest.json; echo '${source}' >app/${manifest.entrypoint}`)
}

function identityRace(app: string, mib: number): Race {
  return {
    prepare: `rm -rf out theirs; ${randomMiB(mib)} | base64 | head -c ${mib}M >input`,
    ours: `nightshift job run --app ./${app} --partitioner lines --assembler concat --input input --out out --overwrite >&2`,
    ssh: 'remote cat <input >theirs',
    check: 'cmp input out/*'
  }
}

async function identity(bed: Testbed): Promise<void> {
  await installIdentityApps(bed)
  for (const app of ['container', 'python-wasm'])
    await compare(bed, `an identity job of 256 MiB, ${app}`, 3, identityRace(app, 256))
}

async function link(bed: Testbed): Promise<void> {
  await bed.onGigabitLink(20, async () => {
    await bed.restartWorker()
    const { seconds, sshSeconds } = await race(bed, READ)
    const share = (time: number): string => `${((100 * LARGE_MIB) / time / GIGABIT_MIB).toFixed(0)} %`
    console.log(`share of 1 Gbit/s at 20 ms, start included: ${share(seconds)}, ssh ${share(sshSeconds)} (goal 80 %)`)
  })
}

async function api(bed: Testbed): Promise<void> {
  const { machines } = bed
  const client = await machines.internet.api('laptop', machines.path('.local/share/nightshift/coordinator'))
  await installIdentityApps(bed)
  const idle = { prepare: 'true', ours: 'sleep 2' }
  const loads = { idle, read: READ, write: WRITE, 'identity job': identityRace('container', 256) }
  for (const [name, { prepare, ours }] of Object.entries(loads)) {
    const waitsMs: number[] = []
    for (let round = 0; round < ROUNDS; round++) {
      await bed.time(prepare)
      const running = machines.output(ours, { cwd: 'work' })
      while ((await Promise.race([running, delay(20)])) === undefined) {
        const askedAt = performance.now()
        await client.call('GET', '/v1/computing/commands/capacity')
        waitsMs.push(performance.now() - askedAt)
      }
    }
    const p99 = waitsMs.toSorted((a, b) => a - b)[Math.floor(0.99 * waitsMs.length)] ?? NaN
    console.log(`the API's 99th percentile, ${name}: ${p99.toFixed(0)} ms of ${waitsMs.length} requests`)
  }
}

async function installScikitLearn({ machines }: Testbed): Promise<void> {
  await machines.output(`${machines.python} -m venv --without-pip venv`)
  const site = (await machines.output('echo ~/venv/lib/*/site-packages')).trim()
  execFileSync('sh', ['-c', `cp -a ${TOOLS}/lib/*/site-packages/. "$0"`, site])
  execFileSync('chown', ['-R', `--reference=${machines.path()}`, site])
  await machines.output(`venv/bin/python -c 'import sklearn.svm'`)
}

/** The other machine has no Python, and a new worker in each round. */
async function imports(bed: Testbed): Promise<void> {
  if (!existsSync(TOOLS)) return console.log('imports: not measured; run scripts/test-python first')
  await installScikitLearn(bed)
  const importOnce = async (): Promise<number> =>
    (await bed.time(`. ~/venv/bin/activate; nightshift map python -c 'import sklearn.svm' ::: 1`)).seconds
  const importFirst = async (): Promise<number> => {
    await bed.restartWorker({ isBare: true })
    return await importOnce()
  }
  await bed.machines.kill('worker')
  await bed.machines.output('nightshift up --worker')
  const local = await medianRun(importOnce, Number)
  for (const { ms, goal } of [
    { ms: 0, goal: 3 },
    { ms: 20, goal: 5 }
  ])
    await bed.onGigabitLink(ms, async () => {
      const title = `first import of scikit-learn, 1 Gbit/s at ${ms} ms`
      printRatio(title, await medianRun(importFirst, Number), 'local', local, goal)
      printRatio('    next job', await medianRun(importOnce, Number), 'local', local, 1.15)
    })
  await bed.restartWorker()
}

/** One run each, at ten times the size. */
async function memory(bed: Testbed): Promise<void> {
  await installIdentityApps(bed)
  const [job, generate] = [identityRace('container', 2560), randomMiB(10 * LARGE_MIB, '1')]
  const steps = {
    'a command writes 5 GiB': { prepare: 'true', ours: `nightshift map '${generate} >{}' ::: huge` },
    'a command reads 5 GiB': { prepare: 'true', ours: `nightshift map '${generate} | cmp - {}' ::: huge` },
    'an identity job of 2.5 GiB': { ...job, prepare: `rm huge; ${job.prepare}` },
    'idle for a minute afterwards': { prepare: `${job.check}; sleep 60`, ours: 'sleep 1' }
  }
  for (const [title, { prepare, ours }] of Object.entries(steps)) {
    await bed.time(prepare)
    const run = await bed.time(ours)
    console.log(`${title}: ${run.seconds.toFixed(0)} s\n${nodeCosts([run])}`)
  }
}
