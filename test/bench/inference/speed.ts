import { execFileSync } from 'node:child_process'
import { chmod, cp, mkdtempDisposable, readFile, writeFile } from 'node:fs/promises'
import { availableParallelism, tmpdir } from 'node:os'
import { basename, join } from 'node:path'
import type { JobView } from '../../../src/model/job-view.ts'
import { until } from '../../support/command.ts'
import type { UserMachines } from '../../support/user-machines.ts'
import { mainOf, ROOT } from '../../upgrade/releases.ts'
import { median, ROUNDS } from '../measurement.ts'
import { prepareOfflineRay } from '../offline-ray.ts'
import { LARGE, type Model, PACKAGES, placeModel, printRow, PYTHON, SMALL } from './models.ts'

const CHUNKS = Number(process.env['NIGHTSHIFT_BENCH_CHUNKS'] ?? 300)
const CHUNK_S = 0.2
const WORDS_PER_TEXT = 14
/** Each has a coordinator of its own, which `data` selects. */
const WORKERS = {
  volunteer: { data: '--data public', goal: 1.15 },
  'own worker': { data: '--data .local/share/nightshift/coordinator', goal: 1.05 }
}
type Worker = keyof typeof WORKERS
const KINDS = Object.keys(WORKERS) as Worker[]

/** Times a warm container on a volunteer and on an own worker, beside Ray's actors and a process pool. */
export async function benchSpeed(machines: UserMachines): Promise<void> {
  await machines.output('nightshift up --no-worker')
  await machines.joinDesktop()
  await addVolunteer(machines)
  await installApp(machines)
  for (const model of [SMALL, LARGE]) await timeModel(machines, model)
}

async function addVolunteer(machines: UserMachines): Promise<void> {
  const [on, { data }] = ['host1', WORKERS.volunteer] as const
  await machines.addMachine(on)
  const invited = await machines.output(`nightshift invite ${data} --name lab --output json`)
  const { invitation } = JSON.parse(invited) as { invitation: string }
  const lend = `nightshift lend ${invitation} --containers-of-others --name ${on}`
  await machines.output(`nightshift config set profile always nice 0; ${lend}`, { on })
  await until(async () => (await machines.output(`nightshift node list ${data}`)).includes(on))
}

/** The image gets the Python and the packages of the peers. It is built here, since the lab reaches no registry. */
async function installApp(machines: UserMachines): Promise<void> {
  const python = (program: string): string => execFileSync(PYTHON, ['-c', program, ...PACKAGES], { encoding: 'utf8' })
  await using dir = await mkdtempDisposable(join(tmpdir(), 'nightshift-bench-'))
  await cp(new URL('embed', import.meta.url), dir.path, { recursive: true })
  const pins = 'import sys, importlib.metadata as m\nfor name in sys.argv[1:]: print(f"{name}=={m.version(name)}")'
  await writeFile(join(dir.path, 'requirements.txt'), python(pins))
  await writeFile(join(dir.path, '.python-version'), python('import sys; print("%d.%d" % sys.version_info[:2])'))
  const env = { ...process.env, NIGHTSHIFT_TRUSTED_FOLDERS: dir.path }
  const archive = machines.path('embed.tar')
  execFileSync(process.execPath, [mainOf(ROOT), 'image', 'build', dir.path, '--out', archive], { env })
  await chmod(archive, 0o644)
  await cp(new URL('embed', import.meta.url), machines.path('embed'), { recursive: true })
  await cp(new URL('peers.py', import.meta.url), machines.path('peers.py'))
  await onBoth(machines, 'image import embed.tar --name localhost/embed:1')
}

async function onBoth(machines: UserMachines, command: string): Promise<void> {
  for (const kind of KINDS) await machines.output(`nightshift ${command} ${WORKERS[kind].data}`)
}

async function timeModel(machines: UserMachines, model: Model): Promise<void> {
  const name = basename(model.name).toLowerCase()
  const bytes = await placeModel(model, machines.path('models', name), machines.path())
  await onBoth(machines, `asset push ${name} ./models/${name}`)
  const offline = (await prepareOfflineRay(machines.path())).join(' ')
  const peer = async (which: string, count: number): Promise<number> => {
    const output = await machines.output(
      `${offline} PYTHONPATH=embed/app ${PYTHON} -B peers.py ${which} models/${name} ${count}`
    )
    return Number(output.trim().split('\n').at(-1))
  }
  await writeTexts(machines, 40, 0)
  const textS = await peer('one', 4)
  const count = Math.max(1, Math.round(CHUNK_S / textS))
  // the image and the model arrive
  for (const kind of KINDS) await runJob(machines, kind, name, count)

  const times = { pool: [] as number[], ray: [] as number[], volunteer: [] as number[], 'own worker': [] as number[] }
  const loads: number[] = []
  for (let round = 1; round <= ROUNDS; round++) {
    await writeTexts(machines, CHUNKS * count, round)
    for (const which of ['pool', 'ray'] as const) times[which].push(await peer(which, count))
    await machines.output('cmp pool.vectors ray.vectors')
    for (const kind of KINDS) {
      const job = await runJob(machines, kind, name, count)
      await machines.output('cmp pool.vectors out/vectors')
      times[kind].push(job.seconds)
      if (kind === 'volunteer') loads.push(job.loads)
    }
    console.error(name, times)
  }
  const [pool, ray] = [median(times.pool), median(times.ray)]
  const work = `${model.name} (${Math.round(bytes / 1e6)} MB), ${CHUNKS} chunks of ${(count * textS).toFixed(2)} s`
  for (const kind of KINDS) {
    const own = median(times[kind])
    const figures = `${own.toFixed(1)} s, Ray ${ray.toFixed(1)} s, process pool ${pool.toFixed(1)} s`
    printRow(`${work}, ${kind} ÷ the faster peer`, figures, own / Math.min(pool, ray), WORKERS[kind].goal)
  }
  const [most, slots] = [Math.max(...loads), availableParallelism()]
  printRow('loads on the volunteer ÷ its slots', `${most} loads, ${slots} slots`, most / slots, 1)
}

/** Each round has other texts, so that nothing is cached. */
async function writeTexts(machines: UserMachines, count: number, round: number): Promise<void> {
  const words = (await readFile('/usr/share/common-licenses/GPL-3', 'utf8')).trim().split(/\s+/)
  const texts = Array.from({ length: count }, (_, index) => {
    const start = (index * 131) % (words.length - WORDS_PER_TEXT)
    return `${round}-${index} ${words.slice(start, start + WORDS_PER_TEXT).join(' ')}\n`
  })
  await writeFile(machines.path('texts'), texts.join(''), { mode: 0o644 })
}

/** Runs the job without checks. */
async function runJob(machines: UserMachines, kind: Worker, model: string, count: number) {
  const { data } = WORKERS[kind]
  const printed = await machines.output(`rm -rf out; export NIGHTSHIFT_TRUSTED_FOLDERS=$PWD/embed
    start=$EPOCHREALTIME
    nightshift job run ${data} --app ./embed --asset model=${model} --share-assets --replicas 1 \
      --input texts --partitioner lines --param partitioner.count=${count} \
      --assembler concat --param assembler.output=vectors --out out --output json >job.json
    echo $start $EPOCHREALTIME`)
  const [start = NaN, end = NaN] = printed.split(' ').map(Number)
  const { id } = JSON.parse(await readFile(machines.path('job.json'), 'utf8')) as JobView
  const loads = (await machines.output(`nightshift job logs ${id} ${data}`)).match(/loaded$/gm)?.length ?? NaN
  return { seconds: end - start, loads }
}
