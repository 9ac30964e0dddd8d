import { readFile, writeFile } from 'node:fs/promises'
import { expect, it, onTestFinished } from 'vitest'
import { until } from '../../support/command.ts'
import { whyNoNetworks } from '../../support/netns.ts'
import { UserMachines } from '../../support/user-machines.ts'

const PHASES = 3
/** More than the first machine has slots, so that both machines work in every phase. */
const PER_PHASE = 4
const NAMES = Array.from({ length: PHASES * PER_PHASE }, (_, i) => `${10 + i}.txt`)
const NIGHT_MS = 600_000

/** Edits its input, and then waits for the gate of its phase, so that each fault hits an edit that is not committed. */
const SCRIPT = `sed -i 1d "$1"
echo "$1"
until ls "$GATES" | grep -q "gate-$(( ($PARALLEL_SEQ - 1) / ${PER_PHASE} ))"; do sleep 0.5; done`

interface Task {
  readonly chunk: number
  readonly worker: string
}

it.skipIf((await whyNoNetworks()) !== undefined)(
  'applies each edit once across a hangup, a cut network, a killed worker and a restart of every process',
  async () => {
    const machines = await UserMachines.make()
    onTestFinished(async () => await machines.close())
    const inProject = async (script: string): Promise<string> => await machines.output(script, { cwd: 'project' })
    await machines.up('taskset -c 0')
    await machines.joinDesktop('taskset -c 0')
    await inProject(`for name in ${NAMES.join(' ')}; do seq 3 >$name; done; cat >edit.sh <<'EOF'\n${SCRIPT}\nEOF`)

    // the gates are outside the project
    await inProject(`export GATES=${machines.path('..')} NIGHTSHIFT_SHARE=all
      line="nightshift map --detach --overwrite --joblog ../log '*.txt' -- 'sh edit.sh {}; echo {} >>all' >../id; sleep 300"
      script -qc "$line" /dev/null >/dev/null 2>&1 < <(sleep 300 2>/dev/null) &
      for _ in $(seq 1200); do [ ! -s ../id ] || break; sleep 0.1; done; kill -KILL $!`)
    const id = (await readFile(machines.path('id'), 'utf8')).trim()
    const ended = async (): Promise<number> => (await readFile(machines.path('log'), 'utf8')).split('\n').length - 2
    const openGate = async (phase: number): Promise<void> => await writeFile(machines.path(`../gate-${phase}`), '')
    const bothWork = async (phase: number): Promise<void> => {
      await until(async () => (await ended()) >= phase * PER_PHASE, NIGHT_MS)
      await until(async () => {
        const json = await inProject(`sleep 1; nightshift job tasks ${id} --state running --output json`)
        const { tasks } = JSON.parse(json) as { tasks: readonly Task[] }
        return new Set(tasks.filter(({ chunk }) => chunk > phase * PER_PHASE).map(({ worker }) => worker)).size === 2
      }, NIGHT_MS)
    }
    const upDesktop = async (): Promise<string> =>
      await machines.output('taskset -c 0 nightshift up', { on: 'desktop' })

    await bothWork(0)
    await machines.internet.link('desktop', 'down')
    await openGate(0)
    await until(async () => (await ended()) > 0)
    await until(
      async () => /desktop.*(away|offline|disconnected)/.test(await inProject('sleep 2; nightshift node list')),
      NIGHT_MS
    )
    await machines.internet.link('desktop', 'up')

    await bothWork(1)
    for (const pid of await machines.pids('worker'))
      if ((await readFile(`/proc/${pid}/cmdline`, 'utf8')).includes('/desktop/')) process.kill(pid, 'SIGKILL')
    await openGate(1)
    await upDesktop()

    await bothWork(2)
    await machines.kill()
    await openGate(2)
    await Promise.all([machines.up('taskset -c 0'), upDesktop()])
    await until(async () => (await ended()) === NAMES.length, NIGHT_MS)

    const { code, stdout, stderr } = await machines.run(`nightshift job attach ${id}`)
    const inOrder = `${NAMES.join('\n')}\n`
    expect({ code, stdout }, stderr).toEqual({ code: 0, stdout: inOrder })
    expect(stderr).toContain(`${NAMES.length} of ${NAMES.length} done`)
    expect(stderr).toMatch(/repeated.* on desktop/)
    expect(await inProject('cat *.txt')).toBe('2\n3\n'.repeat(NAMES.length))
    expect(await inProject('cat all')).toBe(inOrder)
    expect(await inProject('ls -A')).toBe(`${inOrder}all\nedit.sh\n`)
    expect(JSON.parse(await inProject('nightshift job list --output json'))).toMatchObject({
      jobs: [{ id, state: 'COMPLETED', chunks: { total: NAMES.length, done: NAMES.length, failed: 0 } }]
    })
  },
  NIGHT_MS
)
