import { afterAll, beforeAll, describe, expect, it, vi } from 'vitest'
import type { JobView } from '../../../src/model/job-view.ts'
import type { WorkerStatus } from '../../../src/worker/reports.ts'
import { endOf } from '../../support/command.ts'
import { whyNoNetworks } from '../../support/netns.ts'
import { Lab, VOLUNTEER } from './lab.ts'

const BOX = { platform_config: { container: 'team/box:1' } }
/** Marks this run's processes. */
const MARK = `mark${process.pid}`

describe.runIf((await whyNoNetworks()) === undefined)("a lab's job on a volunteer", () => {
  let lab: Lab
  beforeAll(async () => {
    lab = await Lab.open()
    await lab.importBusybox('team/box:1', ['mv', 'sort', 'tail', 'cmp'])
  })
  afterAll(async () => await lab.machines.close())

  it('resumes a command of map from its checkpoint after a crash', async () => {
    const { machines } = lab
    // each step shows in the process list where this run began
    const script = `from=$(cat $1.ckpt 2>/dev/null || echo 0)
      for step in $(seq $((from + 1)) 12); do
        sh -c 'sleep 1; :' ${MARK}-from-$from-at-$step
        echo $step > $1.new; mv $1.new $1.ckpt
      done; echo finished`
    const job = endOf(
      machines.start(`cat > steps.sh <<'END'\n${script}\nEND
        nightshift map --image team/box:1 --trust open --checkpoint '{}.ckpt' --checkpoint-every 1 sh steps.sh {} ::: a`)
    )
    await lab.seeProcess(new RegExp(`^${MARK}-from-0-at-6$`))
    await lab.crashVolunteer()
    await lab.seeProcess(new RegExp(`^${MARK}-from-[1-9]`))
    expect(await job).toMatchObject({ code: 0, stdout: 'finished\n' })
    await lab.expectPaid(0)
  })

  it('names the file that a command missed', async () => {
    const { stderr } = await lab.machines.run(`echo receptor.txt > dock.conf; echo atoms > receptor.txt
      nightshift map --image team/box:1 --trust open sh -c 'cat $(cat $0)' {} ::: dock.conf`)
    expect(stderr).toContain('--basefile receptor.txt')
  })

  it('is warned that equal chunks share a seed, and at once that its first chunks fail', async () => {
    const app = lab.app('slow', 'main.sh', 'sleep 60', { ...BOX, ignores_position: true })
    const { id } = JSON.parse(
      await lab.machines.output(`${app}
        yes trials | head -200 > in.txt
        nightshift job run --detach --app ./slow --input in.txt --partitioner lines --param partitioner.count=1 \\
          --task-timeout 1 --output json`)
    ) as JobView
    await vi.waitFor(async () => {
      const { warnings, state } = await lab.json<JobView>(`job describe ${id}`)
      expect(state).toBe('RUNNING')
      expect(warnings).toEqual([
        expect.stringContaining('ignores_position'),
        expect.stringContaining(`nightshift job update ${id} --task-timeout`)
      ])
    })
    await lab.machines.output(`nightshift job abort ${id}`)
  })

  it('goes on while invitations are added and removed', async () => {
    const { machines } = lab
    await machines.addMachine('host2')
    const second = await lab.json<{ invitation: string }>('invite --name Second', { on: 'host2' })
    const [worker] = await machines.pids('worker')
    const earned = await lab.earned()
    const app = lab.app('long', 'main.sh', `sh -c 'sleep 20; :' ${MARK}-long; echo ok > /results/ok`, BOX)
    const job = endOf(machines.start(`${app}\necho > one; nightshift job run --app ./long --input one --out long.out`))
    await lab.seeProcess(new RegExp(`^${MARK}-long$`))

    await machines.output(`nightshift lend ${second.invitation} --containers-of-others`, VOLUNTEER)
    await vi.waitFor(async () =>
      expect(await lab.json('node list', { on: 'host2' })).toMatchObject({
        nodes: [{ platforms: expect.arrayContaining(['docker']) as unknown }]
      })
    )
    await machines.output('nightshift lend remove Second', VOLUNTEER)
    expect(await machines.pids('worker')).toEqual([worker])
    expect((await job).code).toBe(0)
    await lab.expectPaid(earned)
  })

  it('goes on after its lab was removed, and the worker ends with it', async () => {
    const { machines } = lab
    const app = lab.app('last', 'main.sh', `sh -c 'sleep 250; :' ${MARK}-last`, BOX)
    const { id } = JSON.parse(
      await machines.output(`${app}\necho > one; nightshift job run --detach --app ./last --input one --output json`)
    ) as JobView
    await lab.seeProcess(new RegExp(`^${MARK}-last$`))
    await machines.output('nightshift lend remove Lab', VOLUNTEER)
    expect(await lab.json<WorkerStatus>('status', VOLUNTEER)).toMatchObject({ lentTo: [], running: [{ job: id }] })
    await machines.output(`nightshift job abort ${id}`)
    await vi.waitFor(async () => expect(await machines.pids('worker')).toEqual([]))
    expect(await lab.json('lend list', VOLUNTEER)).toEqual({ coordinators: [] })
  })
})
