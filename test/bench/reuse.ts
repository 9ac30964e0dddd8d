import { mkdir, writeFile } from 'node:fs/promises'
import type { JobView } from '../../src/model/job-view.ts'
import buildWhenChanged from '../support/build.ts'
import { UserMachines } from '../support/user-machines.ts'

const GOAL = 0.05
const MANIFEST = { name: 'digest', version: '1.0', platform: 'host', entrypoint: 'main.sh', ignores_position: true }
const SCRIPT = '#!/bin/sh\nsleep 0.2\nsha256sum <"$TASK_DIR/data.bin" >"$TASK_RESULTS_DIR/sum"\n'
const RUN =
  'nightshift job run --app ./digest --input in --assembler concat --param assembler.output=sums --out out --overwrite'

/** Times a job, and then the same with `--reuse` after 1 % of its files were changed and 1 % inserted. */
export async function benchReuse([files = '2000']: readonly string[]): Promise<void> {
  buildWhenChanged()
  const machines = await UserMachines.make()
  // the nodes are daemons, which a signal to this process does not reach
  for (const signal of ['SIGINT', 'SIGTERM']) process.once(signal, () => void machines.kill())
  const timed = async (options: string): Promise<{ readonly job: JobView; readonly seconds: number }> => {
    const startedAt = performance.now()
    const { id } = JSON.parse(await machines.output(`${RUN} ${options} --output json`)) as JobView
    const seconds = (performance.now() - startedAt) / 1000
    await machines.output('sha256sum in/* | cut -c 1-64 | cmp - <(cut -c 1-64 out/sums)')
    return { job: JSON.parse(await machines.output(`nightshift job describe ${id} --output json`)) as JobView, seconds }
  }
  try {
    await mkdir(machines.path('digest/app'), { recursive: true })
    await writeFile(machines.path('digest/manifest.json'), JSON.stringify(MANIFEST))
    await writeFile(machines.path('digest/app/main.sh'), SCRIPT, { mode: 0o755 })
    await machines.output(`mkdir in; for i in $(seq -f %06g ${files}); do echo "file $i" >in/$i; done`)
    await machines.up()
    const first = await timed('')
    await machines.output(
      `for i in $(seq -f %06g 50 100 ${files}); do echo changed >>in/$i; echo "new $i" >in/$i-new; done`
    )
    const { job, seconds } = await timed(`--reuse ${first.job.id}`)
    const [ran, share] = [job.chunks.total - (job.reuse?.chunks ?? 0), seconds / first.seconds]
    console.log(
      `reuse: ${ran} of ${job.chunks.total} chunks ran (${job.executions} runs) in ${seconds.toFixed(1)} s, ` +
        `first job ${first.seconds.toFixed(1)} s: ` +
        `ratio ${share.toFixed(3)} (goal ${GOAL}${share > GOAL ? ', missed' : ''})`
    )
  } finally {
    await machines.close()
  }
}
