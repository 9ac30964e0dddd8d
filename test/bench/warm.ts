import { execFileSync, spawnSync } from 'node:child_process'
import { chmod, copyFile, cp, writeFile } from 'node:fs/promises'
import { basename, dirname } from 'node:path'
import buildWhenChanged from '../support/build.ts'
import { UserMachines } from '../support/user-machines.ts'
import { median, ROUNDS } from './measurement.ts'

const INPUTS = 200
const GOAL = 1.2
/** An unprivileged user must be able to run it. */
const PYTHON = process.env['NIGHTSHIFT_BENCH_PYTHON'] ?? '/usr/bin/python3'
const PACKAGES = 'onnxruntime, tokenizers, huggingface_hub'
const REQUIREMENTS = 'examples/feature-extraction/requirements.txt'
const DOWNLOAD =
  'import sys, huggingface_hub as hub; print(hub.hf_hub_download("Xenova/all-MiniLM-L6-v2", sys.argv[1]))'

const POOL = `OMP_NUM_THREADS=1 ${PYTHON} embed/app/pool.py <texts >expected`
const jobOf = (lines: number): string =>
  `nightshift job run --app embed@1.0 --input texts --partitioner lines --param partitioner.count=${lines} ` +
  '--assembler concat --param assembler.output=vectors --out out --overwrite >&2'

/** Prints the wall time of a warm app beside that of a Python process pool, without root and with the nodes up. */
export async function benchWarm(): Promise<void> {
  if (spawnSync(PYTHON, ['-c', `import ${PACKAGES}`]).status !== 0)
    return console.log(
      `warm apps: not measured; set NIGHTSHIFT_BENCH_PYTHON to a Python with the packages of ${REQUIREMENTS}`
    )
  buildWhenChanged()
  const machines = await UserMachines.make()
  // the nodes are daemons, which a signal to this process does not reach
  for (const signal of ['SIGINT', 'SIGTERM']) process.once(signal, () => void machines.kill())
  const secondsOf = async (command: string, check = ''): Promise<number> => {
    const output = await machines.output(`echo $EPOCHREALTIME; ${command}; echo $EPOCHREALTIME; ${check}`)
    const [start = NaN, end = NaN] = output.split('\n').map(Number)
    console.error(`${(end - start).toFixed(2)} s: ${command}`)
    return end - start
  }
  try {
    await install(machines)
    const times = { pool: [] as number[], 1: [] as number[], 10: [] as number[] }
    for (let round = 0; round < ROUNDS; round++) {
      // new texts each time, so that nothing is cached
      const texts = Array.from({ length: INPUTS }, (_, i) => `Order ${round}-${i} came late, but it works well.\n`)
      await writeFile(machines.path('texts'), texts.join(''))
      times.pool.push(await secondsOf(POOL))
      for (const lines of [1, 10] as const)
        times[lines].push(await secondsOf(jobOf(lines), 'cmp expected out/vectors; rm -r out'))
    }
    for (const lines of [1, 10] as const) {
      const [own, pool] = [median(times[lines]), median(times.pool)]
      console.log(
        `warm app, ${INPUTS} texts, ${lines} per chunk: ${own.toFixed(2)} s, process pool ${pool.toFixed(2)} s: ` +
          `ratio ${(own / pool).toFixed(2)} (goal ${GOAL}${own / pool > GOAL ? ', missed' : ''})`
      )
    }
  } finally {
    await machines.close()
  }
}

async function install(machines: UserMachines): Promise<void> {
  await cp(new URL('warm-app', import.meta.url), machines.path('embed'), { recursive: true })
  for (const file of ['tokenizer.json', 'onnx/model.onnx']) {
    const target = machines.path('embed/app', basename(file))
    await copyFile(execFileSync(PYTHON, ['-c', DOWNLOAD, file], { encoding: 'utf8' }).trim(), target)
    await chmod(target, 0o644)
  }
  await machines.up(`PATH=${dirname(PYTHON)}:$PATH`)
  await machines.output('nightshift app push embed')
}
