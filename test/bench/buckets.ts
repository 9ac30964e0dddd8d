import { readFile, rm } from 'node:fs/promises'
import { setTimeout as sleep } from 'node:timers/promises'
import type { JobView } from '../../src/model/job-view.ts'
import { MIB } from '../../src/model/units.ts'
import { BucketRig, type ENDPOINTS } from '../buckets/rig.ts'
import buildWhenChanged from '../support/build.ts'
import { ended } from '../support/nodes.ts'

const OBJECT_BYTES = 5 * MIB
const RECEIPT_REQUESTS = 10
const PARTS = ['cpu', 'disk', 'memory']

/**
 * A job from bucket to bucket on MinIO and two own workers, beside rclone.
 * @param args the parts to run, and a number that scales the counts of objects
 */
export async function benchBuckets(args: readonly string[]): Promise<void> {
  buildWhenChanged()
  const scale = Number(args.find(arg => !PARTS.includes(arg)) ?? 1)
  const parts = args.some(arg => PARTS.includes(arg)) ? args : PARTS
  if (parts.includes('cpu')) await withRig(async rig => await besideRclone(rig, Math.ceil(200 * scale)))
  if (parts.includes('disk'))
    await withRig(async rig => {
      const count = Math.ceil(2000 * scale)
      await rig.fill('in', count, OBJECT_BYTES)
      await rm(rig.path('in'), { recursive: true })
      const { peakDiskMiB, seconds } = await runJob(rig, 'out', true)
      report(`peak disk with --direct, ${count} objects (${seconds.toFixed(0)} s)`, peakDiskMiB, 256, 'MiB')
    })
  if (parts.includes('memory'))
    await withRig(async rig => {
      const count = Math.ceil(100_000 * scale)
      await rig.fill('in', count, 100)
      const { peakMemoryMiB, seconds, firstSeconds } = await runJob(rig, 'out', true)
      const times = `${seconds.toFixed(0)} s, first result after ${firstSeconds.toFixed(1)} s`
      report(`peak memory with --direct, ${count} objects of 100 bytes (${times})`, peakMemoryMiB, 400, 'MiB')
    })
}

async function withRig(measure: (rig: BucketRig) => Promise<void>): Promise<void> {
  const rig = await BucketRig.start('minio')
  try {
    await rig.startCoordinator()
    await Promise.all([rig.startWorker('own'), rig.startWorker('own2')])
    await measure(rig)
  } finally {
    await rig.close()
  }
}

async function besideRclone(rig: BucketRig, count: number): Promise<void> {
  await rig.fill('in', count, OBJECT_BYTES)
  const expected = await rig.expected('in')
  const rcloneSeconds =
    (await cpuSecondsOf(rig, rig.rcloneCommand('copy', 's3:data/in', rig.path('down')))) +
    (await cpuSecondsOf(rig, rig.rcloneCommand('copy', rig.path('down'), 's3:data/up')))
  const inputMiB = (count * OBJECT_BYTES) / MIB
  console.log(`${count} objects, ${inputMiB} MiB; rclone down and up: ${rcloneSeconds.toFixed(1)} CPU seconds`)
  // direct first, or its results would be stored on the coordinator already
  for (const isDirect of [true, false]) {
    const [out, name] = isDirect ? ['direct', 'with --direct'] : ['copied', 'without --direct']
    const run = await runJob(rig, out, isDirect)
    if (JSON.stringify(Object.entries(await rig.objects(out)).sort()) !== JSON.stringify(Object.entries(expected)))
      throw new Error(`the output ${name} is wrong`)
    const rates = `${(inputMiB / run.cpuSeconds).toFixed(0)} MiB per CPU second, ${(inputMiB / run.seconds).toFixed(0)} MiB/s`
    console.log(`${name}: ${run.cpuSeconds.toFixed(1)} CPU seconds; ${rates}; ${run.referenceRuns} chunks audited`)
    report('  coordinator CPU ÷ rclone', run.cpuSeconds / rcloneSeconds, isDirect ? 0.3 : 2, '')
    report('  time to the first chunk on a worker', run.firstLeaseSeconds, 3, 's')
    report('  time to the first result', run.firstSeconds, undefined, 's')
    report('  peak disk', run.peakDiskMiB, isDirect ? 256 : undefined, 'MiB')
    if (isDirect) await reportBytes(rig, inputMiB)
  }
}

/** A run of its own, since the proxy that counts the bytes takes CPU time. */
async function reportBytes(rig: BucketRig, inputMiB: number): Promise<void> {
  const before = await peerBytes(rig)
  await runJob(rig, 'counted', true, 'proxy')
  const bytes = rig.proxy.unsignedBytes + (await peerBytes(rig)) - before
  // otherwise the input and the results each enter and leave it
  report('  bytes through the coordinator', (100 * bytes) / (4 * inputMiB * MIB), 3, '%')
}

/** Includes the coordinator's child processes, such as its audits. */
async function runJob(rig: BucketRig, out: string, direct: boolean, secret: keyof typeof ENDPOINTS = 'server') {
  const proc = `/proc/${rig.coordinator.process.pid}`
  const cpuSeconds = async (): Promise<number> => {
    const fields = (await readFile(`${proc}/stat`, 'utf8')).split(') ')[1]?.split(' ') ?? []
    return fields.slice(11, 15).reduce((sum, ticks) => sum + Number(ticks) / 100, 0)
  }
  const diskMiB = async (): Promise<number> =>
    Number.parseInt(await rig.island.run(['sh', '-c', 'du -sk "$0" || true', rig.coordinatorDir]), 10) / 1024
  const request = { ...(await rig.request(rig.api, 'in', out, secret)), config: { direct } }
  const [cpuBefore, diskBefore, startedAt] = [await cpuSeconds(), await diskMiB(), performance.now()]
  const elapsed = (): number => (performance.now() - startedAt) / 1000
  let job = (await rig.api.submit(request)) as JobView
  let [firstLeaseSeconds, firstSeconds, peakDiskMiB] = [Infinity, Infinity, 0]
  while (!ended(job)) {
    await sleep(firstSeconds === Infinity ? 100 : 1000)
    job = (await rig.api.job(job.id)) as JobView
    if (job.chunks.active + job.chunks.done > 0) firstLeaseSeconds = Math.min(firstLeaseSeconds, elapsed())
    if (job.chunks.done === 0) continue
    firstSeconds = Math.min(firstSeconds, elapsed())
    peakDiskMiB = Math.max(peakDiskMiB, (await diskMiB()) - diskBefore)
  }
  if (job.state !== 'COMPLETED') throw new Error(`the job has failed: ${JSON.stringify(job.error)}`)
  const seconds = elapsed()
  await awaitReceipt(rig, job.id)
  const peakMemoryMiB = Number(/VmHWM:\s*(\d+)/.exec(await readFile(`${proc}/status`, 'utf8'))?.[1]) / 1024
  const { referenceRuns } = job
  return {
    cpuSeconds: (await cpuSeconds()) - cpuBefore,
    seconds,
    firstLeaseSeconds,
    firstSeconds,
    peakDiskMiB,
    peakMemoryMiB,
    referenceRuns
  }
}

/** That of a large job takes longer than one request waits. */
async function awaitReceipt(rig: BucketRig, id: string): Promise<void> {
  for (let left = RECEIPT_REQUESTS; ; left--)
    try {
      await rig.api.call('GET', `/v1/computing/jobs/${id}/receipt`)
      return
    } catch (error) {
      if (left === 1 || !String(error).includes('NS_E_BLOB_MISSING')) throw error
    }
}

async function cpuSecondsOf(rig: BucketRig, command: readonly string[]): Promise<number> {
  const times = await rig.island.run(['bash', '-c', '"$@" && times', 'bash', ...command], { LC_ALL: 'C' })
  return [...times.matchAll(/(\d+)m([\d.]+)s/g)].reduce((sum, [, m, s]) => sum + 60 * Number(m) + Number(s), 0)
}

/** What the coordinator's connections to its workers have carried. */
async function peerBytes(rig: BucketRig): Promise<number> {
  const port = /\/tcp\/(\d+)/.exec(rig.coordinator.addresses[0] ?? '')?.[1]
  const sockets = await rig.island.run(['ss', '--tcp', '--info', `sport = :${port}`])
  return [...sockets.matchAll(/bytes_(?:sent|received):(\d+)/g)].reduce((sum, [, bytes]) => sum + Number(bytes), 0)
}

function report(name: string, value: number, goal: number | undefined, unit: string): void {
  const verdict = goal === undefined ? '' : ` (goal ${goal}${value > goal ? ', missed' : ''})`
  console.log(`${name}: ${value.toFixed(value < 10 ? 2 : 0)}${unit && ` ${unit}`}${verdict}`)
}
