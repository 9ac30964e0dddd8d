import { randomBytes } from 'node:crypto'
import { existsSync } from 'node:fs'
import { cp, mkdir, readdir, readFile, rename, rm, truncate, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { afterAll, beforeAll, beforeEach, describe, expect, it, vi } from 'vitest'
import type { CommandResult, RunningOutput } from '../../src/model/command.ts'
import { newJobId } from '../../src/model/task.ts'
import { type Cluster, printed, processState, ROUTES, shell, startCluster, text } from './cluster.ts'

/** The coordinator notices a frozen worker only after about 45 seconds. */
const PATIENCE = { timeout: 150_000, interval: 100 }

let cluster: Cluster
/** Commands see this directory as it is, whereas /tmp is private to each of them. */
let signals: string

beforeAll(async () => {
  cluster = await startCluster()
  signals = join('/dev/shm', `nightshift-${randomBytes(6).toString('hex')}`)
  await mkdir(signals)
})
beforeEach(async () => {
  await cluster.restore()
  await bothWorkers()
})
afterAll(async () => {
  await cluster.stop()
  await rm(signals, { recursive: true })
})

const until = async (condition: () => unknown): Promise<void> =>
  await vi.waitFor(async () => expect(await condition()).toBeTruthy(), PATIENCE)
const bothWorkers = async (): Promise<void> =>
  await until(async () => {
    const { machines } = (await cluster.api.call('GET', `${ROUTES}/capacity`)) as { machines: { slots: number }[] }
    return machines.filter(({ slots }) => slots > 0).length === 2
  })
/** Submits once both machines have slots, so that the first command goes to the laptop. */
const startOnBoth: Cluster['start'] = async (spec, commands, options) => {
  const job = await cluster.start(spec, [], { ...options, close: false })
  await until(() => job.events.some(event => event.type === 'status' && event.slots === 4))
  await job.add(commands)
  return job
}
const resumable = () => ({ resumption: { id: newJobId({ bytes: randomBytes }) } })
const awaitSignal = (name: string): string => `until [ -e ${signals}/${name} ]; do sleep 0.1; done`
/** During an outage, a command on the desktop would wait for programs that it has not used before. */
const LOAD_PROGRAMS = 'seq 0; sleep 0'
const signal = async (name: string): Promise<void> => await writeFile(join(signals, name), '')
const lines = async (name: string): Promise<string[]> =>
  (await readFile(join(signals, name), 'utf8').catch(() => '')).split('\n').filter(line => line !== '')
const filesOf = ({ changes }: CommandResult) =>
  Object.fromEntries(changes.flatMap(change => (change.kind === 'file' ? [[change.path, text(change.content)]] : [])))
const checkpointsIn = async (dir: string): Promise<string[]> =>
  (await readdir(dir)).filter(name => /^checkpoint-[\w-]+$/.test(name)).map(name => join(dir, name))
const noticesOf = ({ events }: { events: readonly { type: string; message?: string }[] }): string =>
  events.flatMap(({ message }) => message ?? []).join('\n')

describe('a resumable job', () => {
  it('adopts running commands and finished results after a restart of the coordinator', async () => {
    const spec = { cwd: await cluster.project() }
    const options = resumable()
    // on each machine, one command ends during the outage and one after it
    const commands = shell(
      ...['early', 'late', 'early', 'late'].map(
        when =>
          `${LOAD_PROGRAMS}; echo $$ >> ${signals}/starts; echo begun; ${awaitSignal(when)}; seq 30000; echo $HOSTNAME > out$PARALLEL_SEQ`
      )
    )
    const first = await startOnBoth(spec, commands, options)
    await until(async () => {
      const output = (await cluster.api.call('GET', `${ROUTES}/${first.id}/output`)) as { commands: RunningOutput[] }
      return output.commands.filter(({ stdout }) => atob(stdout.data) === 'begun\n').length === 4
    })
    await until(
      async () => (await readFile(join(first.blobDir, 'progress.json'), 'utf8')).match(/"seq"/g)?.length === 4
    )
    await cluster.coordinator.stop('SIGKILL')
    await signal('early')
    await until(
      async () =>
        (await Promise.all((await lines('starts')).map(processState))).filter(it => it === 'gone').length === 2
    )
    await cluster.startCoordinator()
    // the short commands of a machine that stays away from a reopened job are copied to another
    await bothWorkers()
    const second = await cluster.start(spec, commands, options)
    await until(() => second.events.filter(({ type }) => type === 'result').length === 2)
    await signal('late')
    const { results, blobDir, lost } = await second.done
    expect(await lines('starts')).toHaveLength(4)
    expect(results.map(filesOf)).toEqual(results.map(({ seq, machine }) => ({ [`out${seq}`]: `${machine}\n` })))
    expect(results.map(({ machine }) => machine).sort()).toEqual(['desktop', 'desktop', 'laptop', 'laptop'])
    for (const { stdout } of results)
      expect(await readFile(join(blobDir, 'blob' in stdout ? stdout.blob : ''), 'utf8')).toMatch(
        /^begun\n1\n[\d\n]+30000\n$/
      )
    expect(lost).toBeUndefined()
    await cluster.api.call('POST', `${ROUTES}/${second.id}/ack`, { seqs: [1, 2, 3, 4] })
    await until(async () => (await readdir(join(cluster.desktop.dataDir, 'commands/held'))).length === 0)
  })

  it('gets a result that its worker kept on disk through a restart, unless the command has changed', async () => {
    const spec = { cwd: await cluster.project(), placement: 'remote' as const }
    const options = resumable()
    const line = (word: string): string =>
      `${LOAD_PROGRAMS}; echo ${word} >> ${signals}/kept; ${awaitSignal('go')}; echo ${word}`
    await cluster.start(spec, shell(line('a'), line('b')), options)
    await until(async () => (await lines('kept')).length === 2)
    await cluster.coordinator.stop('SIGKILL')
    await signal('go')
    const held = join(cluster.desktop.dataDir, 'commands/held')
    await until(
      async () => (await readdir(held, { recursive: true })).filter(name => name.includes('result-')).length === 2
    )
    await cluster.desktop.stop('SIGKILL')
    await cluster.startCoordinator()
    await cluster.startWorker('desktop')
    await bothWorkers()
    const { results } = await cluster.run(spec, shell(line('a'), line('c')), options)
    expect(results.map(({ stdout }) => text(stdout))).toEqual(['a\n', 'c\n'])
    expect((await lines('kept')).sort()).toEqual(['a', 'b', 'c'])
  })

  it('says that it waits for a sleeping machine, and continues its command afterwards', async () => {
    const line = `echo once >> ${signals}/slept; ${awaitSignal('awake')}; echo done`
    const job = await cluster.start({ placement: 'remote' }, shell(line), resumable())
    await until(async () => (await lines('slept')).length === 1)
    cluster.desktop.process.kill('SIGSTOP')
    await until(() => job.events.some(event => event.type === 'status' && event.waiting?.includes('unreachable')))
    await signal('awake')
    cluster.desktop.process.kill('SIGCONT')
    const { results, lost } = await job.done
    expect([text(results[0]?.stdout), await lines('slept'), lost]).toEqual(['done\n', ['once'], undefined])
  })

  it('runs an in-place command once when its client opens the job again', async () => {
    const spec = { cwd: await cluster.project(), inPlace: true }
    const options = resumable()
    const commands = shell(`echo once >> log; ${awaitSignal('reopened')}`)
    await cluster.start(spec, commands, options)
    await until(() => existsSync(join(spec.cwd, 'log')))
    const second = await cluster.start(spec, commands, options)
    await signal('reopened')
    expect((await second.done).state).toBe('COMPLETED')
    expect(await readFile(join(spec.cwd, 'log'), 'utf8')).toBe('once\n')
  })
})

describe('checkpoints', () => {
  const checkpoint = { patterns: ['state/'], intervalMs: 200 }
  /** Does one step, waits for the signal, and does another. */
  const twoSteps = (name: string): string =>
    `[ -e state/latest ] || { mkdir state; echo $HOSTNAME > state/1; ln -s 1 state/latest; echo first; touch scratch; }
     trap 'echo stopped >> state/1; exit 0' TERM; echo $HOSTNAME >> ${signals}/${name}-starts; ${awaitSignal(name)}
     cat state/latest > out; echo second`

  it('restarts a command that exits with 85, without using up a try', async () => {
    const counter = 'echo x >> n.ckpt; wc -l < n.ckpt; [ $(wc -l < n.ckpt) = 12 ] || exit 85'
    const spec = { checkpoint: { patterns: ['*.ckpt'] }, tries: 1 }
    const { results } = await cluster.run(spec, shell(counter, 'exit 85'))
    expect(results).toMatchObject([{ exitCode: 0, attempts: 1 }, { exitCode: 85 }])
    expect(text(results[0]?.stdout).split('\n')).toHaveLength(13)
  })

  it("moves a command's state and output to another machine when its worker stops", async () => {
    const blocker = await cluster.start({ placement: 'local', cores: 2 }, shell(awaitSignal('moved')))
    await until(() => blocker.events.some(event => event.type === 'status' && event.running === 1))
    // the first command waits for the busy laptop, says so, and is taken over by the desktop
    const job = await cluster.start({ checkpoint }, shell(twoSteps('move')), resumable())
    await until(async () => (await lines('move-starts')).length === 1)
    await cluster.desktop.stop('SIGTERM')
    await until(() => job.events.some(event => event.type === 'status' && event.waiting?.includes(blocker.id)))
    await Promise.all([signal('moved'), signal('move')])
    const done = await job.done
    expect(await lines('move-starts')).toEqual(['desktop', 'laptop'])
    expect(filesOf(done.results[0]!)).toEqual({
      'state/1': 'desktop\nstopped\n',
      out: 'desktop\nstopped\n',
      scratch: ''
    })
    expect(text(done.results[0]?.stdout)).toBe('first\nsecond\n')
    expect(await checkpointsIn(done.blobDir)).toEqual([])
  })

  it.each([
    ['continues on another machine after its worker is killed', false, 'laptop\n'],
    ['starts afresh from a torn checkpoint, and says so', true, 'desktop\n']
  ])('%s', async (_, isTorn, out) => {
    const name = `kill-${isTorn}`
    const job = await startOnBoth({ checkpoint, liveOutput: true }, shell(twoSteps(name)))
    await until(async () => printed(job.events).length > 0 && (await lines(`${name}-starts`)).length === 1)
    expect(await lines(`${name}-starts`)).toEqual(['laptop'])
    await until(async () => {
      const [file] = await checkpointsIn(job.blobDir)
      return file !== undefined && (await readFile(file, 'latin1')).includes('latest')
    })
    if (isTorn) await truncate((await checkpointsIn(job.blobDir))[0]!, 300)
    await cluster.laptop.stop('SIGKILL')
    await until(async () => (await lines(`${name}-starts`)).length === 2)
    await signal(name)
    const done = await job.done
    expect(filesOf(done.results[0]!)['out']).toBe(out)
    expect(noticesOf(done).includes('unusable')).toBe(isTorn)
    expect(done.lost).toMatchObject([{ machine: 'laptop', cause: 'WORKER_LOST' }])
  })

  it.each(['local', 'remote'] as const)(
    'gives a persistent process its directory back after exit code 85 (%s)',
    async placement => {
      const argv = ['perl', '-e', await readFile(new URL('checkpointing-runner.pl', import.meta.url), 'utf8')]
      const cwd = await cluster.project()
      const job = await cluster.start({ cwd, persistent: { argv }, checkpoint: {}, placement }, [], { close: false })
      await cluster.api.call('POST', `${ROUTES}/${job.id}/requests`, { requests: [{ seq: 1, data: '' }], close: true })
      const [result] = (await job.done).results
      expect([result?.exitCode, text(result?.replies).slice(9)]).toEqual([0, '3'])
      expect(await readFile(join(cwd, 'log'), 'utf8')).toBe('123')
    }
  )
})

it('names the files of a command that timed out, and keeps its output', async () => {
  const { results } = await cluster.run({ timeoutMs: 1000, tries: 1 }, shell('echo start | tee a.log; sleep 60'))
  expect(results).toMatchObject([{ failure: { code: 'TIMEOUT' }, discarded: ['a.log'], changes: [] }])
  expect(text(results[0]?.stdout)).toBe('start\n')
})

it('takes no commands from an old copy of the coordinator', async () => {
  const { dataDir } = cluster.coordinator
  await cluster.coordinator.stop('SIGTERM')
  await cp(dataDir, `${dataDir}.old`, { recursive: true })
  await cluster.startCoordinator()
  await bothWorkers()
  await cluster.coordinator.stop('SIGTERM')
  await rm(dataDir, { recursive: true })
  await rename(`${dataDir}.old`, dataDir)
  await cluster.startCoordinator()
  const refusal = { reason: expect.stringContaining('TWO_COORDINATORS') }
  await vi.waitFor(async () => {
    expect(await cluster.api.call('GET', `${ROUTES}/capacity`)).toMatchObject({
      machines: [],
      unsupported: [refusal, refusal]
    })
  }, PATIENCE)
})
