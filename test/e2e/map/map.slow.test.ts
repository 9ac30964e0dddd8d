import { afterAll, beforeAll, describe, expect, it } from 'vitest'
import { UserMachines } from '../../support/user-machines.ts'

let machines: UserMachines
beforeAll(async () => {
  machines = await UserMachines.make()
  await machines.up()
})
afterAll(async () => await machines.close())

const PRELUDE = `map() { timeout 200 nightshift map "$@"; }
await() { for _ in $(seq 1200); do eval "$1" && return; sleep 0.1; done; echo "never true: $1"; }`
let scripts = 0

/** Runs a script in a new directory, compares its standard output, and returns its standard error. */
async function expectOutput(script: string, ...lines: readonly (string | number)[]): Promise<string> {
  const { stdout, stderr } = await machines.run(`${PRELUDE}\n${script}`, { cwd: `${++scripts}/work` })
  expect(stdout.split('\n').slice(0, -1), stderr).toEqual(lines.map(String))
  return stderr
}

it('shows the backups of a killed job, and hides them again from its resumed commands', async () => {
  await expectOutput(
    `mkdir todo; touch todo/{a,b,c}
    echo '[ $1 = 1 ] || until [ -e ~/resumed ]; do sleep .2; done; f=$(ls todo | head -1); rm todo/$f; echo $f' >take
    nightshift map -j1 sh take ::: 1 2 3 >/dev/null & await '[ ! -e todo/a ]'; kill -9 $!
    await '[ -e todo/a.old ]'; touch ~/resumed
    map --resume -j1 sh take ::: 1 2 3 | tail -2; echo $(ls -A . todo)`,
    'b',
    'c',
    '.: take todo todo: a.old b.old c.old'
  )
})

describe('in the slow tier', () => {
  it('keeps every version of an overwritten file, and lets commands take turns on one that they read', async () => {
    await expectOutput(
      `for i in $(seq 40); do mkdir -p s/$i; echo $i >s/$i/p.txt; done
      map 's/**' -- cp {} {/.}.out; cat p*out* | sort -u | wc -l
      map 'echo {} >> tmp; echo {} >> all; wc -l < tmp' ::: $(seq 12) | sort -n | xargs; cmp tmp all && sort -n all | xargs`,
      40,
      '1 2 3 4 5 6 7 8 9 10 11 12',
      '1 2 3 4 5 6 7 8 9 10 11 12'
    )
  })

  it('applies an edit once across retries and resumes', async () => {
    await expectOutput(
      `seq 3 >t; map --retries 2 'sed -i 1d {}; wc -l <{}; [ -e f ] || { touch f; false; }' ::: t
      seq 3 >a; map --overwrite sed -i 1d ::: a b
      seq 3 >b; map --resume-failed --overwrite sed -i 1d ::: a b; echo $(cat a b)`,
      2,
      '2 3 2 3'
    )
  })

  it('writes outside the project only where allowed', async () => {
    const stderr = await expectOutput(
      `mkdir ../side; echo 'echo $1 >../side/$1' >write.sh
      map sh write.sh ::: a; echo $?
      map --write ../side sh write.sh ::: b; ls ../side`,
      3,
      'b'
    )
    expect(stderr).toContain('--write')
  })

  it('allows the network unless it is turned off', async () => {
    await expectOutput(
      `node -e 'http.createServer((q, a) => a.end(q.url)).listen(0, "127.0.0.1", function () { console.log("" + this.address().port) })' >../port &
      await '[ -s ../port ]'; url=http://127.0.0.1:$(cat ../port)
      echo 'console.log(await (await fetch(process.argv[2])).text())' >get.mjs
      map node get.mjs $url/{} ::: a
      map --no-network node get.mjs ::: $url/b; echo $?; kill $!`,
      '/a',
      3
    )
  })

  it('fails when output cannot be stored in full', async () => {
    const script = `ulimit -f 16; map --results saved 'head -c {} /dev/zero' ::: 17000 >/dev/null; echo $?`
    expect(await expectOutput(script, 3)).toContain('EFBIG')
  })

  it('starts its own cluster where no coordinator runs', async () => {
    await expectOutput(`mkdir ../home; HOME=$(realpath ../home) map 'echo {} > {}.out' ::: a b; cat *.out`, 'a', 'b')
  })

  it.each(['client', 'worker', 'coordinator'])('applies each edit once when the %s is killed', async victim => {
    const cwd = `kill-${victim}`
    await machines.output('for i in $(seq 20); do seq 3 >$i.txt; done', { cwd })
    // the last command waits for the gate, so the job cannot finish before the kill
    const gate = `[ {} != 9.txt ] || until ls .. | grep -q ${victim}.gate; do sleep 0.2; done`
    const line = `--overwrite -j2 --joblog ../${victim}.log '*.txt' -- 'sed -i 1d {}; sleep 0.2; ${gate}'`
    const client = machines.start(`exec nightshift map ${line} 2>/dev/null`, { cwd })
    const exited = new Promise(resolve => client.once('exit', resolve))
    await machines.output(`${PRELUDE}\nawait '[ "$(cat ${victim}.log | wc -l)" -gt 2 ]'`)
    if (victim === 'client') client.kill('SIGKILL')
    else await machines.kill(victim)
    expect(await machines.output(`cat *.txt; touch ../${victim}.gate`, { cwd })).toContain('1')
    if (victim !== 'client') await machines.up()
    await exited
    expect(await machines.output(`nightshift map --resume ${line}; cat *`, { cwd })).toBe('2\n3\n'.repeat(20))
  })
})
