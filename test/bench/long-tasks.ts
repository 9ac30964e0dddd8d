import assert from 'node:assert/strict'
import { UserMachines } from '../support/user-machines.ts'
import { VolunteerPool } from '../support/volunteers.ts'

const TASKS = 60
const TASK_SECONDS = 40
const PROVING_TASKS = 400
const LINES = 2000

/** BusyBox's bzip2. The first word of a chunk says how long to sleep. */
const APP = `read seconds rest <"$TASK_DIR/data.bin"
  sleep "$seconds"
  busybox bzip2 <"$TASK_DIR/data.bin" >"$TASK_RESULTS_DIR/$(printf %04d "$CHUNK_NUMBER").bz2"`

/** What verification costs with tasks of 40 s on three proven volunteers. The host's bzip2 checks the results. */
export async function benchLongTasks(): Promise<void> {
  const machines = await UserMachines.make()
  // the nodes are daemons, which a signal to this process does not reach
  for (const signal of ['SIGINT', 'SIGTERM']) process.once(signal, () => void machines.kill())
  try {
    const pool = await VolunteerPool.start(machines)
    await pool.add(['native', 'native', 'native'])
    await pool.importBusybox()
    await pool.writeApp('compress', APP)
    await report(pool, 'new volunteers', PROVING_TASKS, 0)
    await report(pool, 'proven volunteers (goal 1.15)', TASKS, TASK_SECONDS)
  } finally {
    await machines.close()
  }
}

async function report(pool: VolunteerPool, title: string, tasks: number, seconds: number): Promise<void> {
  await pool.machines.output(`seq -f '${seconds} line %.0f' ${tasks * LINES} >input.txt`)
  const options = `--partitioner lines --param partitioner.count=${LINES} --input input.txt --confidence 99`
  const { executions, referenceRuns, chunks, strikes, verification } = await pool.run('compress', options, 3600)
  assert.equal(chunks.done, tasks)
  await pool.machines.output('cat out/*.bz2 | bzip2 -d | cmp - input.txt')
  console.log(
    `${title}, ${tasks} tasks of ${seconds} s: ${(executions / tasks).toFixed(3)} runs per chunk, ` +
      `${verification.volunteers?.runs} on volunteers, ${referenceRuns} on the coordinator, ${strikes} strikes`
  )
}
