import { readdirSync, readFileSync } from 'node:fs'
import { readFile } from 'node:fs/promises'
import { expect, it, onTestFinished, vi } from 'vitest'
import { UserMachines } from '../../support/user-machines.ts'

const SETUP = `mkdir -p count/app; seq 12 >numbers
echo '{"name":"count","version":"1.0","platform":"host","determinism":"bitwise","platform_config":{"warm":true}}' >count/manifest.json
cat >count/app/main.py <<'END'
import itertools, os, pathlib
from nightshift_warm import serve
counter = itertools.count(1)
def handle():
    number = int(pathlib.Path(os.environ["TASK_DIR"], "data.bin").read_text() or 0)
    pathlib.Path(os.environ["TASK_RESULTS_DIR"], "out").write_text(f"{number} {next(counter)}\\n")
serve(handle)
END`

function commandLine(pid: string): string {
  try {
    return readFileSync(`/proc/${pid}/cmdline`, 'utf8')
  } catch {
    return ''
  }
}

it('runs a warm app for an unprivileged user, and ends it with a killed worker', async () => {
  const machines = await UserMachines.make()
  onTestFinished(async () => await machines.close())
  await machines.output(SETUP)
  const tested = await machines.run('nightshift app test count --repeat 3 --output json')
  expect(JSON.parse(tested.stdout)).toMatchObject({ error: { code: 'NS_E_NOT_DETERMINISTIC' } })

  await machines.up('taskset -c 0')
  await machines.output(`sed -i s/bitwise/none/ count/manifest.json
    nightshift job run --app count --input numbers --partitioner lines --param partitioner.count=1 \\
      --assembler concat --param assembler.output=all --out out`)
  const rows = (await readFile(machines.path('out/all'), 'utf8'))
    .trim()
    .split('\n')
    .map(row => row.split(' '))
  expect(rows.map(([number]) => Number(number))).toEqual(Array.from({ length: 12 }, (_, i) => i + 1))
  expect(Math.max(...rows.map(([, count]) => Number(count)))).toBeGreaterThan(1)

  await machines.kill()
  await vi.waitUntil(() => !readdirSync('/proc').some(pid => commandLine(pid).includes(machines.path())), 60_000)
})
