import { readFile } from 'node:fs/promises'
import { join } from 'node:path'
import { afterAll, beforeAll, describe, expect, it } from 'vitest'
import type { PoolView, Scaling } from '../../../src/model/pool.ts'
import { endOf } from '../../support/command.ts'
import { SlurmCluster } from '../../support/slurm.ts'

const DATA = '.local/share/nightshift/coordinator'
const ADD = 'nightshift pool add slurm --max-workers 2 --time-limit 30m --idle-timeout 8s'
const PATIENCE = { timeout: 180_000, interval: 1000 }

let slurm: SlurmCluster
/** a job of the user that has nothing to do with Nightshift */
let otherJob: string

async function endpoint(): Promise<{ url: string; token: string; pid: number }> {
  return JSON.parse(await readFile(join(slurm.home, DATA, 'api.json'), 'utf8')) as never
}

/** Costs a fraction of a CLI call. */
async function api<T>(path: string, curlOptions = '', key?: string): Promise<T> {
  const { url, token } = await endpoint()
  const line = `curl -sS -H 'authorization: Bearer ${key ?? token}' ${curlOptions} '${url}/v1/computing/${path}'`
  return JSON.parse(await slurm.output(line)) as T
}

const pools = async () => (await api<{ pools: PoolView[] }>('pools')).pools
const allocations = async () => (await slurm.queue()).filter(id => id !== otherJob)
const killCoordinator = async () => await slurm.output(`kill -9 ${(await endpoint()).pid}`)
const setPartition = async (name: string, state: string) =>
  await slurm.asRoot(`scontrol update PartitionName=${name} State=${state}`)

function background(script: string) {
  const child = slurm.spawn(script)
  let stderr = ''
  child.stderr?.on('data', (part: Buffer) => (stderr += part.toString()))
  return { ended: endOf(child), stderr: () => stderr }
}

beforeAll(async () => {
  slurm = await SlurmCluster.start()
  otherJob = await slurm.output('sbatch --parsable --hold --job-name=nightshift-slurm --wrap=true')
  await slurm.output('mkdir project; nightshift up --no-worker')
})

afterAll(async () => await slurm.close())

describe('a Slurm pool', () => {
  it.each([
    ['-- --partition=missing', /NS_E_POOL.*invalid partition/],
    ['-- job.sh', /NS_E_POOL.*Script arguments/],
    ['--time-limit 2h', /NS_E_POOL.*1:00:00/]
  ])('is refused with %s', async (options, error) => {
    expect((await slurm.run(`${ADD} ${options}`)).stderr).toMatch(error)
    expect(await pools()).toEqual([])
  })

  it("is closed to API keys, even the owner's", async () => {
    const { key } = JSON.parse(await slurm.output('nightshift key create ci --output json')) as { key: string }
    for (const options of ['', '--json {}'])
      expect(await api('pools', options, key)).toMatchObject({ error: { code: 'NS_E_FORBIDDEN' } })
  })

  it('runs a map through scancel and a coordinator crash, and leaves the queue empty', async () => {
    const inherited = 'SLURM_JOB_ID=1 SLURM_CPUS_PER_TASK=64 SBATCH_ARRAY_INX=1-5 SBATCH_WAIT=1 SQUEUE_PARTITION=other'
    await slurm.output(`${inherited} ${ADD} -- --comment='$(touch x); "y"'
      python3 -m venv --without-pip venv
      echo 'def of(n): return n * n' > "$(echo venv/lib/*/site-packages)/square.py"`)
    const map = background(`. venv/bin/activate; cd project
      echo 'until [ -e "$HOME/go" ]; do sleep 1; done
        python3 -c "import square; print(square.of($1), \\"$SLURMD_NODENAME\\")" > $1.out' > task.sh
      nightshift map --retries 1 sh task.sh {} ::: 1 2 3 4 5 6`)
    const connected = async () => (await pools())[0]?.allocations.flatMap(it => (it.state === 'connected' ? it.id : []))
    await expect.poll(connected, PATIENCE).toHaveLength(2)
    const [first = ''] = await allocations()
    const script = await slurm.output(
      `scontrol show job ${first}; scontrol write batch_script ${first} -; ps -eww -o args`
    )
    expect(script).toContain('Comment=$(touch x); "y"')
    expect(script).not.toContain(await slurm.output(`cat ${DATA}/pools/*/join-token`))

    await slurm.output(`scancel ${first}`)
    await expect.poll(async () => (await connected())?.filter(id => id !== first), PATIENCE).toHaveLength(2)
    expect((await pools())[0]?.lastError).toBeUndefined()
    const before = await allocations()
    await killCoordinator()
    await slurm.output('nightshift up')
    await expect.poll(connected, PATIENCE).toEqual(before)

    await slurm.output('touch go')
    expect(await map.ended).toMatchObject({ code: 0 })
    expect(await slurm.output('cat project/*.out')).toBe([1, 4, 9, 16, 25, 36].map(n => `${n} compute`).join('\n'))
    await expect.poll(async () => await slurm.queue(), PATIENCE).toEqual([otherJob])
    await expect.poll(async () => await api('machines'), PATIENCE).toEqual({ machines: [], refused: 0 })
  })

  it('serves a Python executor from a venv inside the project', async () => {
    await slurm.output(`'${slurm.python}' -m venv --without-pip python/.venv
      cp venv/lib/*/site-packages/square.py python/.venv/lib/*/site-packages`)
    await slurm.asRoot(`cp -r --no-preserve=mode '../program files'/{python/src,node_modules/.cache/nightshift/executor-deps}/* \\
      python/.venv/lib/*/site-packages`)
    await setPartition('main', 'DOWN')
    const program = background(`cd python; .venv/bin/python -c 'if True:
      import nightshift, socket, square
      with nightshift.Executor() as pool:
        host, value = pool.submit(lambda: (socket.gethostname(), square.of(7))).result()
      print(host, value)'`)
    await expect.poll(program.stderr, PATIENCE).toContain('pool slurm')
    await setPartition('main', 'UP')
    expect(await program.ended).toMatchObject({ code: 0, stdout: 'compute 49\n' })
    await expect.poll(pools, PATIENCE).toMatchObject([{ allocations: [] }])
  })

  it('allocates nothing for a map that needs a GPU, which its workers lack', async () => {
    const map = background('echo $$ > pid; cd project; exec nightshift map --gpus 1 echo ::: 1')
    await expect.poll(map.stderr, PATIENCE).toContain('pool slurm cannot run')
    expect(await pools()).toMatchObject([{ workersWanted: 0, allocations: [] }])
    await slurm.output('kill -INT $(cat pid)')
    await map.ended
  })

  it("pauses with Slurm's message or the worker's log, and runs the waiting job once resumed", async () => {
    await slurm.output(`${ADD} --name broken -- --partition=other --export=ALL,NODE_OPTIONS=--no-such-flag`)
    await setPartition('main', 'DRAIN')
    const job = background('cd project; nightshift map --isolated echo ::: hello')
    await expect.poll(job.stderr, PATIENCE).toMatch(/pool slurm is paused.*Required partition not available/)
    await expect.poll(job.stderr, PATIENCE).toMatch(/pool broken is paused.*--no-such-flag is not allowed/)
    expect(await api<Scaling>('scaling?cores=4')).toMatchObject({ workersWanted: 1, tasksWaiting: 1 })
    expect(await api<Scaling>('scaling?memoryMiB=1')).toMatchObject({ workersWanted: 0 })
    expect(await slurm.output('nightshift pool list')).toContain('Required partition not available')

    await setPartition('main', 'UP')
    await slurm.output('nightshift pool resume slurm')
    expect(await job.ended).toMatchObject({ code: 0, stdout: 'hello\n' })
    await slurm.output('nightshift pool remove slurm')
    await api('pools/broken', '-X DELETE')
    await expect.poll(allocations, PATIENCE).toEqual([])
    await expect.poll(pools, PATIENCE).toEqual([])
  })

  it('adopts the job of an sbatch that the coordinator did not survive', async () => {
    await slurm.output(`mkdir bin; touch crash
      echo '#!/bin/sh
        /usr/bin/sbatch "$@" > "$HOME/id" || exit
        [ "$1" = --test-only ] || ! rm "$HOME/crash" || kill -9 $PPID
        cat "$HOME/id"' > bin/sbatch
      chmod +x bin/sbatch
      PATH=~/bin:$PATH ${ADD} --idle-timeout 5m -- --begin=now+1day`)
    const map = background('cd project; nightshift map echo ::: later')
    await expect.poll(allocations, PATIENCE).toHaveLength(1)
    const submitted = await allocations()
    await slurm.output(`tail --pid=${(await endpoint()).pid} -f /dev/null; nightshift up`)
    await expect.poll(map.stderr, PATIENCE).toMatch(/pool slurm.*BeginTime/)
    expect((await pools())[0]?.allocations.map(({ id }) => id)).toEqual(submitted)
  })

  it('keeps track of its allocations while user lookups fail', async () => {
    await slurm.asRoot('head -n 1 /etc/passwd > only-root; mount --bind only-root /etc/passwd')
    const lastError = expect.stringContaining('Invalid user')
    await expect.poll(pools, PATIENCE).toMatchObject([{ status: 'active', allocations: [{}], lastError }])
    await slurm.asRoot('umount /etc/passwd')
  })

  it('cancels its allocations when the coordinator stops, and at "down" after a crash', async () => {
    const { pid } = await endpoint()
    await slurm.output(`kill ${pid}; tail --pid=${pid} -f /dev/null`)
    expect(await slurm.queue()).toEqual([otherJob])
    await slurm.output('nightshift up')
    await expect.poll(allocations, PATIENCE).toHaveLength(1)
    await killCoordinator()
    await slurm.output('nightshift down')
    expect(await slurm.queue()).toEqual([otherJob])
  })

  it('is not replaced by a temporary cluster on the login node while the coordinator is down', async () => {
    expect((await slurm.run('cd project; nightshift map true ::: 1')).stderr).toContain('NS_E_NO_COORDINATOR')
  })

  it('finishes its removal after a slurmctld outage', async () => {
    await slurm.output('nightshift up')
    await expect.poll(allocations, PATIENCE).toHaveLength(1)
    await slurm.stopController()
    expect(await api('pools/slurm', '-X DELETE')).toMatchObject({
      pool: { status: 'removing', lastError: expect.stringContaining('Unable to contact slurm controller') }
    })
    await slurm.asRoot('slurmctld')
    await expect.poll(async () => await slurm.queue(), PATIENCE).toEqual([otherJob])
  })
})
