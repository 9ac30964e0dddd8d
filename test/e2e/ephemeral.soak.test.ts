import { writeFile } from 'node:fs/promises'
import { afterEach, beforeEach, expect, it } from 'vitest'
import { StandInGpus } from '../support/gpus.ts'
import { UserMachines } from '../support/user-machines.ts'

// Workers run on the coordinator's host, as on a one-node Slurm cluster.
const PRELUDE = `trap 'kill $(jobs -p) 2>/dev/null' EXIT
await() { for _ in $(seq 400); do eval "$1" && return; sleep 0.5; done; echo "never true: $1"; }
api() { curl -s -H "Authorization: $(jq -r .token ~/data/api.json)" "$(jq -r .url ~/data/api.json)/v1/computing/$1"; }
machines() { api machines | jq -c "[.machines[] | $1]"; }
coordinator() {
  setsid -f nightshift coordinator --data ~/data --no-containers >~/ready 2>~/log
  await 'grep -q API ~/ready'
}
worker() { TMPDIR=~/scratch HOME=~/shared exec nightshift join - --ephemeral --output json "$@" <~/token; }
map() { timeout 250 nightshift map --data ~/data "$@"; }
tree() { for child in $(pgrep -P $1); do tree $child; done; echo $1; }
slurm_worker() {
  NODE_OPTIONS="--require $HOME/signals.cjs" SLURM_JOB_ID=1 SLURM_CPUS_ON_NODE=1 SLURM_MEM_PER_NODE=1024 worker
}
preempt() {
  await "ps -o comm= \\$(tree $1) | grep -q sleep"
  tree $1 >~/all.pids; ps -o ppid=,pid=,comm= $(<~/all.pids) | sed -n 's/ sleep$//p' >~/task.pids
  kill -CONT $1; wait $1
}`

// Slurm's signals, reaching the task first. The worker's own timers send them, so no stall can outlast its hold.
const SIGNALS = `const { spawnSync } = require('node:child_process')
const terminate = file => spawnSync('sh', ['-c', 'kill $(cat $0)', file], { cwd: __dirname })
process.once('SIGCONT', () => {
  terminate('task.pids')
  setTimeout(terminate, 2000, 'all.pids')
})
process.once('SIGWINCH', () => {
  setTimeout(() => process.kill(process.pid), 20)
  // the worker's next turn is late, as it is behind a write to a busy disk
  const { setImmediate } = globalThis
  globalThis.setImmediate = (...args) => setTimeout(args.shift(), 500, ...args)
  setTimeout(() => (globalThis.setImmediate = setImmediate), 500)
  require('node:fs').writeFileSync(__dirname + '/signal-due', '')
})`

let machines: UserMachines
async function expectOutput(script: string, ...lines: readonly (string | number)[]): Promise<void> {
  const { stdout, stderr } = await machines.run(`${PRELUDE}\n${script}`, { cwd: 'work' })
  expect(stdout.split('\n').slice(0, -1), stderr).toEqual(lines.map(String))
}

// Tests revoke the token and restart the coordinator, so each has its own.
beforeEach(async () => {
  machines = await UserMachines.make()
  await writeFile(machines.path('signals.cjs'), SIGNALS)
  await expectOutput('mkdir ~/shared ~/scratch; coordinator; nightshift join-token create pool --data ~/data >~/token')
})
afterEach(async () => await machines.close())

it('stays within its allocation, hands a command over when preempted, and leaves nothing behind', async () => {
  await expectOutput(
    `slurm_worker >~/first & first=$!
    await '[ "$(machines .slots)" = [1] ]'; machines '.cores, .memoryMiB, .own'
    CUDA_VISIBLE_DEVICES=0,1 map --retries 1 'trap "echo partial; exit 0" TERM; until [ -e ~/go ]; do sleep 60; done; echo {} $CUDA_VISIBLE_DEVICES; ! env | grep ns[j]oin' ::: a >~/out & map=$!
    preempt $first; echo $?; jq -r .stopped ~/first
    touch ~/go
    (CUDA_VISIBLE_DEVICES=3 worker --idle-timeout 10s) | jq -r .stopped
    wait $map; echo $?; cat ~/out
    await '[ "$(machines .name)" = [] ]'; find ~/shared ~/scratch -mindepth 1`,
    '[1,768,true]',
    0,
    'signal',
    'idle',
    0,
    'a 3'
  )
})

it('keeps --jobs within its allocation, and fails a preempted in-place command that exits with 0', async () => {
  await expectOutput(
    `slurm_worker >&2 & worker=$!
    await '[ "$(machines .slots)" = [1] ]'
    map --jobs 200 'echo {%} {}' ::: a b c | sort
    map --in-place 'trap "exit 0" TERM; echo {} >>runs; sleep 600' ::: a 2>~/err & map=$!
    preempt $worker; wait $map; echo $?; cat runs; cat ~/err >&2
    await '[ "$(machines .name)" = [] ]'`,
    '1 a',
    '1 b',
    '1 c',
    3,
    'a'
  )
})

it('fails an in-place command that exits with 0 when its step gets SIGTERM without a warning', async () => {
  await expectOutput(
    `SLURM_STEP_ID=0 slurm_worker >/dev/null & first=$!
    await '[ "$(machines .slots)" = [1] ]'
    map --in-place "trap 'kill -WINCH $first; until [ -e ~/signal-due ]; do :; done; exit 0' TERM; echo partial; kill \\$\\$; : {}" ::: a >/dev/null; echo $?
    wait $first; await '[ "$(machines .name)" = [] ]'`,
    3
  )
})

it('gives a GPU to one command at a time, although two tasks of a step see it', async () => {
  const { root } = new StandInGpus(machines.path('gpus'))
  const command = 'g=$CUDA_VISIBLE_DEVICES; mkdir busy$g && sleep 1 && rmdir busy$g; s=$?; : {}; exit $s'
  await expectOutput(
    `export NIGHTSHIFT_GPU_ROOT=${root} PATH=${root}/bin:$PATH CUDA_VISIBLE_DEVICES=0,1
    for _ in 0 1; do SLURM_JOB_ID=1 SLURM_GTIDS=0,1 SLURM_CPUS_ON_NODE=2 worker >/dev/null & done
    await '[ "$(machines .slots)" = [1,1] ]'
    map --gpus 1 --in-place '${command}' ::: 1 2 3 4 5 6; echo $?
    kill $(jobs -p); wait; await '[ "$(machines .name)" = [] ]'; find ~/scratch -mindepth 1`,
    0
  )
})

it('fails a command that exceeds --disk, and goes on with the next', async () => {
  await expectOutput(
    `worker --disk 100Mi --cores 1 >/dev/null &
    await '[ "$(machines .connected)" = [true] ]'
    map --retries 1 'head -c {} /dev/zero >big; sleep 250' ::: 95M 2>&1 | grep -om1 'scratch space'
    map 'sleep 2; echo {}' ::: next
    kill %1; wait; await '[ "$(machines .name)" = [] ]'`,
    'scratch space',
    'next'
  )
})

it('names the login node of the coordinator on another one', async () => {
  await expectOutput(
    `export HOME=~/cluster-home; mkdir -p ~/.local/share/nightshift/hosts
    nightshift up --no-worker >/dev/null
    login2() { bwrap --dev-bind / / --unshare-uts --hostname login2 nightshift "$@"; }
    for line in 'map --output json echo ::: a' 'down --output json' 'pool list --output json'; do
      login2 $line | jq -r --arg host "$(hostname)" '.error | .code + " " + (.message | contains($host) | tostring)'
    done
    nightshift down >/dev/null`,
    ...Array.from({ length: 3 }, () => 'NS_E_NO_COORDINATOR true')
  )
})

it('survives a restart of the coordinator, and exits when its token is revoked', async () => {
  const { stdout } = await machines.run(`${PRELUDE}\napi join-tokens | jq -j .tokens[0].id`)
  const [pid] = await machines.pids('coordinator')
  await expectOutput(
    `worker >~/revoked & worker=$!
    await '[ "$(machines .connected)" = [true] ]'
    kill -9 ${pid}; coordinator
    await '[ "$(machines .connected)" = [true] ]'; api join-tokens | jq .tokens[0].workers
    nightshift join-token revoke ${stdout} --data ~/data >&2
    wait $worker || grep -o NS_E_JOIN ~/revoked
    await '[ "$(machines .name)" = [] ]'`,
    1,
    'NS_E_JOIN'
  )
})

it('refuses a token in its arguments, and gives up on an absent coordinator', async () => {
  await expectOutput(
    `nightshift join "$(cat ~/token)" --ephemeral --output json | grep -o 'NS_E_[A-Z]*'
    (worker --address 127.0.0.1:9 --coordinator-timeout 1s) | grep -o 'NS_E_[A-Z]*'; ls ~/scratch`,
    'NS_E_USAGE',
    'NS_E_UNREACHABLE'
  )
})
