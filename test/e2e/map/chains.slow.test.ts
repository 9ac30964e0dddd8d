import { afterAll, beforeAll, expect, it } from 'vitest'
import { UserMachines } from '../../support/user-machines.ts'

let machines: UserMachines
beforeAll(async () => {
  machines = await UserMachines.make()
  await machines.up()
  await machines.output(
    `mkdir app app/app
    echo '{"name": "step", "version": "1.0", "type": "app", "platform": "host", "entrypoint": "main.sh"}' >app/manifest.json
    echo 'sed "s/$/+/" "$TASK_DIR/data.bin" >"$TASK_RESULTS_DIR/out.txt"' >app/app/main.sh`
  )
})
afterAll(async () => await machines.close())

const PRELUDE = `map() { timeout 200 nightshift map "$@"; }
job() { timeout 200 nightshift job "$@"; }
# Appends "+" to each line of its input.
step() { job run --app ~/app --trust private --assembler concat --id-only "$@"; }
await() { for _ in $(seq 240); do eval "$1" && return; sleep 0.5; done; echo "never true: $1"; exit; }
endpoint=~/.local/share/nightshift/coordinator/api.json
field() { grep -o "\\"$1\\": *\\"\\?[^\\",}]*" | head -1 | sed 's/^[^:]*: *"\\?//'; }
view() { curl -s -H "authorization: $(field token <$endpoint)" "$(field url <$endpoint)/v1/computing/jobs/$1" | sed 's/.*"run"://'; }
state() { echo $(view $1 | field state) $(view $1 | field code); }
reaches() { await "[ \\"\\$(state $1)\\" = '$2' ]"; }
# Commands read the real directory above theirs, so this one waits until the test creates the gate.
gate='until ls .. | grep -q gate; do sleep 0.2; done'`
let scripts = 0

/** Runs a script in a new directory, and compares its standard output. */
async function expectOutput(script: string, ...lines: readonly (string | number)[]): Promise<void> {
  const cwd = `${++scripts}/work`
  // Background processes must not keep the test's pipes open.
  const { stdout } = await machines.run(`${PRELUDE}\n(\n${script}\n) >../out 2>../err; cat ../out`, { cwd })
  expect(stdout.split('\n').slice(0, -1), await machines.output('cat ../err', { cwd })).toEqual(lines.map(String))
}

it('finishes a chain of three jobs across kill -9 of the coordinator, with no client running', async () => {
  await expectOutput(
    `kill $(field pid <~/.local/share/nightshift/worker/api.json); await '[ ! -e ~/.local/share/nightshift/worker/api.json ]'
    seq 3 >in.txt
    a=$(step --input in.txt --partitioner lines --param partitioner.count=1)
    b=$(step --input job:$a); c=$(step --input job:\${b:2:8}); rm in.txt
    state $b; state $c
    kill -KILL $(field pid <$endpoint); nightshift up >&2
    reaches $c COMPLETED
    job wait $c --out result >&2; echo $(cat result/*)
    job explain $b | grep -c "completed .*, after j-.* (its input)"`,
    ...['SUBMITTED PREDECESSOR_PENDING', 'SUBMITTED PREDECESSOR_PENDING', '1+++ 2+++ 3+++', 2]
  )
})

it('expands the patterns of a map after its predecessor, through a failure, a restart and a retry', async () => {
  await expectOutput(
    `a=$(map --detach --retries 1 "$gate; [ {} = 1 ] || [ -e fixed ] && echo {} >{}.part" ::: 1 2)
    b=$(map --detach --after $a '*.part' -- 'cat {} {} >>{.}.twice')
    c=$(step --input job:$b); state $b
    touch ../gate; reaches $c 'SUBMITTED PREDECESSOR_FAILED'; view $c | grep -c "job retry $a"
    kill -KILL $(field pid <$endpoint) $(readlink ~/.local/share/nightshift/map/jobs/$b/process-1 | sed 's/.* //; s/-.*//')
    nightshift up >&2; reaches $b 'SUBMITTED PREDECESSOR_FAILED'; ls
    job remove $b; echo $?
    touch fixed; job retry $a >&2
    job wait $c --out result >&2; echo $(cat result/*)`,
    ...['SUBMITTED PREDECESSOR_PENDING', 1, '1.part', 1, '1+ 1+ 2+ 2+']
  )
})

it('keeps the standard input of a waiting map, which can be aborted at the coordinator and retried', async () => {
  await expectOutput(
    `a=$(map --detach "$gate; echo made >{}" ::: file)
    b=$(step --after $a)
    c=$(seq 2 | map --detach --after $b -j 1 'echo {} $(cat file)')
    empty=$(map --detach --after $c echo </dev/null)
    missing=$(map --detach --after $empty '*.none' -- echo)
    curl -s -X POST -H "authorization: $(field token <$endpoint)" "$(field url <$endpoint)/v1/computing/jobs/$c/abort" >&2
    job wait $c >&2; echo $?; reaches $empty 'SUBMITTED PREDECESSOR_FAILED'
    job retry $c --detach >&2; touch ../gate; job attach $c
    job wait $missing >&2; state $empty; state $missing`,
    ...[3, '1 made', '2 made', 'COMPLETED', 'FAILED NS_E_INPUT_UNREADABLE']
  )
})

it('does not start after a map whose files could not be written', async () => {
  await expectOutput(
    `mkdir out; a=$(map --detach "echo {} >out/file; echo written; $gate" ::: 1); b=$(step --after $a)
    await 'job logs $a | grep -q written'; chmod 555 out; touch ../gate
    job wait $a >&2; reaches $b 'SUBMITTED PREDECESSOR_FAILED'
    chmod 755 out; job retry $a >&2; reaches $b COMPLETED; cat out/file`,
    1
  )
})

it('lets only a map follow an isolated map, whose commands the coordinator cannot judge', async () => {
  await expectOutput(
    `isolated=$(map --detach --isolated --retries 1 false ::: 1)
    step --after $isolated --output json | field code
    c=$(map --detach --after $isolated echo ::: ran); reaches $c 'SUBMITTED PREDECESSOR_FAILED'
    job abort $c >&2; state $c
    map --detach --after j-unknown --output json echo ::: 1 | field code`,
    ...['NS_E_JOB_STATE', 'CANCELLED', 'NS_E_JOB_UNKNOWN']
  )
})
