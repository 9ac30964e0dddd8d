import { afterAll, beforeAll, expect, it } from 'vitest'
import { UserMachines } from '../../support/user-machines.ts'

let machines: UserMachines
beforeAll(async () => {
  machines = await UserMachines.make()
  await machines.up()
})
afterAll(async () => await machines.close())

const PRELUDE = `map() { timeout 200 nightshift map "$@"; }
job() { timeout 200 nightshift job "$@"; }
await() { for _ in $(seq 1200); do eval "$1" && return; sleep 0.1; done; echo "never true: $1"; }
state() { job describe "$1" --output json | node -p 'const j = JSON.parse(fs.readFileSync(0)); [j.state, j.chunks.done, j.chunks.failed, j.chunks.total].join(" ")'; }
latest() { job list --limit 1 --output json | node -p 'JSON.parse(fs.readFileSync(0)).jobs[0].id'; }
jobs_dir=~/.local/share/nightshift/map/jobs
kill_job() { kill -"\${2:-KILL}" $(readlink $jobs_dir/$1/process-* | tail -1 | sed 's/.* //; s/-.*//'); }
# Runs a line in a terminal, which hangs up once the condition holds.
hang_up() { script -qc "$1" /dev/null >/dev/null < <(sleep 300) & local terminal=$!; await "$2"; kill -KILL $terminal; wait $terminal; }
# Commands read the real directory above theirs, so this one waits until the test creates the gate.
gate='until ls .. | grep -q gate; do sleep 0.2; done'`
let scripts = 0

/** Runs a script in a new directory, compares its standard output, and returns its standard error. */
async function expectOutput(script: string, ...lines: readonly (string | number)[]): Promise<string> {
  const cwd = `${++scripts}/work`
  // Background processes must not keep the test's pipes open.
  const { stdout } = await machines.run(`${PRELUDE}\n(\n${script}\n) >../out 2>../err; cat ../out`, { cwd })
  const stderr = await machines.output('cat ../err', { cwd })
  expect(stdout.split('\n').slice(0, -1), stderr).toEqual(lines.map(String))
  return stderr
}

it('detaches, attaches from the start, and keeps the environment secret until the end', async () => {
  await expectOutput(
    `umask 027; id=$(seq 3 | TOKEN=s3cret map --detach "$gate; echo \\$TOKEN {} | wc -c; echo {} >{}.out; [ {} != 2 ]")
    state $id; grep -rl s3cret ~/.local ~/.config | wc -l; ls $jobs_dir/$id | grep -c environment
    job attach $id --timeout 0.1; echo $?
    touch ../gate; job attach $id; echo $?
    state $id; stat -c %a 1.out; ls $jobs_dir/$id | grep -c environment; ls ~/.config/nightshift/job-keys | wc -l`,
    ...['RUNNING 0 0 3', 0, 1, 124, 9, 9, 9, 3, 'FAILED 2 1 3', 640, 0, 0]
  )
})

it('logs what a running command has printed, once', async () => {
  await expectOutput(
    `id=$(map --detach "echo early; $gate; echo late {}" ::: a); await 'job logs $id | grep -q early'
    touch ../gate; job wait $id >&2; echo $(job logs $id | sed 's/.*  //')`,
    'early late a'
  )
})

it('restores the checkpoint of each command, and refuses the option where it has no use', async () => {
  await expectOutput(
    `echo 'echo step >>"$1.ckpt"; [ $(wc -l <"$1.ckpt") = 3 ] || exit 85; echo "$1" done' >go.sh
    map --retries 1 --checkpoint '{}.ckpt' sh go.sh ::: a 'b[1]'
    map --isolated --retries 1 --checkpoint '{}.ckpt' sh go.sh ::: c 'd[1]'
    map --in-place --checkpoint x true ::: a; echo $?`,
    ...['a done', 'b[1] done', 'c done', 'd[1] done', 2]
  )
})

it('reports an error instead of an id when the job cannot start', async () => {
  const stderr = await expectOutput(`map --detach --joblog missing/log echo ::: a; echo $?`, 2)
  expect(stderr).toContain('NS_E_USAGE')
})

it.each(['', '--isolated'])('continues a killed job under its id, with each change once: map %s', async mode => {
  await expectOutput(
    `for i in 1 2 3 4; do seq 3 >$i.txt; done
    hold=${mode === '' ? '$gate' : "'sleep 6'"}
    id=$(map --detach ${mode} --overwrite --joblog ../log '*' -- "sed -i 1d {}; echo {}; echo {} >>all; [ {} != 4.txt ] || { $hold; }")
    await '[ $(wc -l <../log) -ge 4 ]'; kill_job $id TERM
    map --resume ${mode} --overwrite '*.txt' -- "sed -i 1d {}; echo {}; echo {} >>all; [ {} != 4.txt ] || { $hold; }"; echo $?
    touch ../gate; nightshift up >&2
    job wait $id >&2; echo $?
    echo $(job attach $id); echo $(cat *.txt); echo $(cat all); state $id; [ $(latest) = $id ]; echo $?`,
    ...[1, 0, '1.txt 2.txt 3.txt 4.txt', '2 3 2 3 2 3 2 3', '1.txt 2.txt 3.txt 4.txt', 'COMPLETED 4 0 4', 0]
  )
})

it('aborts a detached job, with or without its process, and retries what is left', async () => {
  await expectOutput(
    `for how in : kill_job; do
      rm -f all ../log ../gate
      id=$(map --detach --joblog ../log "echo {} >>all; [ {} = a ] || $gate" ::: a b)
      await '[ $(wc -l <../log) = 2 ]'; $how $id
      job abort $id >&2; state $id; cat all; job attach $id; echo $?
    done
    touch ../gate; job retry $id; echo $?; state $id; echo $(cat all)`,
    ...['CANCELLED 1 0 2', 'a', 3, 'CANCELLED 1 0 2', 'a', 3, 0, 'COMPLETED 2 0 2', 'a b']
  )
})

it('runs a command in place once across a restart of the coordinator, and retries a failure', async () => {
  await expectOutput(
    `id=$(map --detach --in-place "echo x >>{}.count; $gate; [ {} = a ] || [ -e fixed ]" ::: a b)
    await '[ -e a.count ]'; kill -KILL $(node -p 'JSON.parse(fs.readFileSync(0)).pid' <~/.local/share/nightshift/coordinator/api.json)
    touch ../gate; nightshift up >&2; job attach $id; echo $?; cat *.count | wc -l
    touch fixed; job retry $id; echo $?; cat *.count | wc -l; state $id`,
    ...[3, 2, 0, 3, 'COMPLETED 2 0 2']
  )
})

it('stops on Ctrl-C, and can be retried', async () => {
  await expectOutput(
    `nightshift map --joblog ../log "echo {} >>all; [ {} = a ] || $gate" ::: a b &
    await '[ $(wc -l <../log) = 2 ]'; kill -INT $!; wait $!; echo $?; id=$(latest); state $id
    touch ../gate; job retry $id; echo $(cat all)`,
    ...[130, 'CANCELLED 1 0 2', 'a b']
  )
})

it('goes on when its terminal hangs up, and can be attached to', async () => {
  await expectOutput(
    `export gate; echo 'eval "$gate"; echo $1; [ $1 = a ]' >go.sh
    hang_up 'nightshift map sh go.sh ::: a b' 'ls $jobs_dir | grep -q $(latest) && [ "$(state $(latest))" = "RUNNING 0 0 2" ]'
    id=$(latest); await "[ -e $jobs_dir/$id/output ]"
    touch ../gate; job attach; echo $?`,
    ...['a', 'b', 3]
  )
})

it.each([
  ['disown', 'trap "" HUP; set -m; bash night.sh >log 2>&1 & disown; sleep 300'],
  ['nohup', 'nohup bash night.sh >log 2>&1 & sleep 300']
])('ends with its own status under %s', async (_, line) => {
  await expectOutput(
    `export gate; echo 'nightshift map "$gate; echo {}" ::: a 2>/dev/null; echo rc=$?' >night.sh
    SHELL=/bin/bash hang_up '${line}' '[ "$(state $(latest))" = "RUNNING 0 0 1" ]'
    touch ../gate; await 'grep -q rc= log'; grep -v nohup log`,
    ...['a', 'rc=0']
  )
})

it('runs a detached job after login, with piped data', async () => {
  await expectOutput(
    `read -r url key < <(nightshift key create other --output json | node -p 'const k = JSON.parse(fs.readFileSync(0)); k.url + " " + k.key')
    mkdir ../home; export HOME=$(realpath ../home); jobs_dir=~/.local/share/nightshift/map/jobs
    echo "$key" | nightshift login "$url" >&2
    id=$(seq 4 | map --detach --pipe -N2 'sleep 2; tac'); kill_job $id
    echo $(job attach $id); state $id`,
    ...['2 1 4 3', 'COMPLETED 2 0 2']
  )
})

it('runs a detached job where no coordinator runs', async () => {
  await expectOutput(
    `mkdir ../home; export HOME=$(realpath ../home)
    id=$(map --detach echo ::: a b); job wait $id >&2; echo $?; job logs $id`,
    ...[0, 'a', 'b']
  )
})

it('retries only the failed commands of a default map, and names a changed variable', async () => {
  const stderr = await expectOutput(
    `seq 3 >a; echo 'sed -i 1d $1 && echo $1' >go.sh; QUALITY=1 map --overwrite sh go.sh ::: a b; id=$(latest)
    seq 3 >b; echo '# fixed' >>go.sh; job retry $id; echo $(cat a b); state $id
    job retry $id; echo $?
    job get $id --out ../got >&2; cd ../got/outputs; echo */*`,
    ...['a', 'b', '2 3 2 3', 'COMPLETED 2 0 2', 1, '1/a 2/b']
  )
  expect(stderr).toContain('QUALITY')
})

it('saves results with a receipt that holds, and leaves out a changed file', async () => {
  const stderr = await expectOutput(
    `map 'echo {} >{}.out' ::: a b; id=$(latest)
    job get $id --out ../got >&2; nightshift receipt verify ../got/receipt.json --outputs ../got/outputs | grep -c unverified
    echo x >b.out; job get $id --out ../later >&2; echo $?; cd ../later/outputs; echo */*`,
    ...[1, 1, '1/a.out']
  )
  expect(stderr).toMatch(/NS_E_BLOB_MISSING.*2\/b\.out/)
})

it('refuses a map in the sandbox of another, and runs one in place', async () => {
  const stderr = await expectOutput(
    `map --retries 1 'nightshift map echo {} ::: x y' ::: a; echo $?
    echo $(map --in-place 'nightshift map echo {} ::: x y' ::: a b)`,
    ...[3, 'a x a y b x b y']
  )
  expect(stderr).toContain('NS_E_USAGE')
})

it('says that the files of a timed-out command were discarded', async () => {
  const stderr = await expectOutput(`map --retries 1 --timeout 1 'echo {} | tee {}.log; sleep 60' ::: a; ls`, 'a')
  expect(stderr).toContain('discarded')
})

it('appends once after a failed write, and after a killed call that is repeated', async () => {
  await expectOutput(
    `head -c 15000 /dev/zero >all; line='head -c 1000 /dev/zero >>all; sed -i 1d {}'; seq 3 >a; seq 3 >b
    (ulimit -f 16; map --overwrite "$line" ::: a b); echo $?; wc -c <all
    map --resume-failed --overwrite "$line" ::: a b; wc -c <all; echo $(cat a b)
    line="echo {} >>rows; [ {} = 1 ] || $gate"
    nightshift map --joblog ../log "$line" ::: 1 2 & await '[ $(wc -l <../log) = 2 ]'; kill -KILL $!; wait
    touch ../gate; map "$line" ::: 1 2; echo $(cat rows)`,
    ...[1, 15_000, 17_000, '2 3 2 3', '1 2']
  )
})

it('sets the appends of a killed call aside when a fresh one has other inputs', async () => {
  await expectOutput(
    `line="echo {} >>rows; [ {} = 1 ] || $gate"
    nightshift map --joblog ../log "$line" ::: 1 2 & await '[ $(wc -l <../log) = 2 ]'; kill -KILL $!; wait
    touch ../gate; map "$line" ::: 3 4; echo $(cat rows); cat rows.unfinished`,
    '3 4',
    1
  )
})
