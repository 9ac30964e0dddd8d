import { readFileSync } from 'node:fs'
import { afterAll, beforeAll, expect, it } from 'vitest'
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

it('commits results, keeps replaced files, and names failures with their machine', async () => {
  const stderr = await expectOutput(
    `mkdir in; for name in plain "it's" -dash; do echo "$name" >"in/$name.txt"; done; echo mine >plain.up
    echo 'tr a-z A-Z <"$1" | tee "$2"; [ "$1" != in/-dash.txt ] || exit 4' >upper.sh
    map 'in/*.txt' -j 2 -- sh upper.sh {} {/.}.up; echo $?; cat plain.up plain.up.old`,
    '-DASH',
    "IT'S",
    'PLAIN',
    3,
    'PLAIN',
    'mine'
  )
  expect(stderr).toMatch(/sh upper.sh in\/-dash.txt .\/-dash.up: exit code 4.*laptop/)
  expect(stderr).toContain("nightshift map --resume-failed 'in/*.txt' -j 2 -- sh upper.sh {} {/.}.up")
})

it('refuses a directory for --results that cannot be made', async () => {
  await expectOutput('map --results /proc/nope echo ::: a; echo $?', 2)
})

it('runs a Python project unchanged, and resumes it after a change', async () => {
  const stderr = await expectOutput(
    `${readFileSync(new URL('python-project.sh', import.meta.url), 'utf8')}
    . .venv/bin/activate; PATH=$PATH:~/bin
    map 'data/*.csv' -- python analyse.py {}
    echo 5 >data/s3.csv
    map --resume 'data/*.csv' -- python analyse.py {}
    echo 'scale: 100' >config.yaml
    map --resume 'data/*.csv' -- python analyse.py {}
    map data/s1.csv -- 'analyse {} > {.}.txt'; cat ~/scratch/data/s1.txt
    echo results/*; find . -name __pycache__`,
    's1 50',
    's2 250',
    's3 250',
    's1 500',
    's2 2500',
    's3 2500',
    's1 500',
    'ACGT',
    'results/s1.json results/s2.json results/s3.json'
  )
  expect(stderr).toContain('config.yaml')
})

it('exits with 141 on a closed pipe, and with an error code on a full disk', async () => {
  const stderr = await expectOutput(
    `map 'seq 100000; : {}' ::: 1 2 3 | head -1; echo \${PIPESTATUS[0]}
    map echo ::: 1 2 >/dev/full; echo $?`,
    1,
    141,
    1
  )
  expect(stderr).toContain('NS_E_DISK')
})

it('prints lines while a command runs in place', async () => {
  await expectOutput(
    `map --in-place --lb --tag 'echo one; until [ -e {} ]; do sleep 0.1; done; echo two' ::: go >out &
    await '[ -s out ]'; cat out; touch go; wait; cat out`,
    'go\tone',
    'go\tone',
    'go\ttwo'
  )
})

it('treats results as untrusted after login', async () => {
  await expectOutput(
    `read -r url key < <(nightshift key create other --output json | node -p 'const k = JSON.parse(fs.readFileSync(0)); k.url + " " + k.key')
    mkdir ../home; export HOME=$(realpath ../home); echo "$key" | nightshift login "$url" >&2
    echo mine >mine.txt; echo theirs >../input
    map ../input -- 'cp {} .bashrc; cp {} mine.txt; cp {} $(echo json).py; echo {}'
    cat mine.txt mine.txt.new; ls -A from-others; ls -a | grep -c bashrc`,
    'from-outside/input',
    'mine',
    'theirs',
    'json.py',
    0
  )
})
