import { execFileSync } from 'node:child_process'
import { readFile } from 'node:fs/promises'
import { join } from 'node:path'

const RERUN = `import json, sys, main
state = json.load(sys.stdin)
print(json.dumps([main.train(**trial["params"], epochs=state["epochs"]) for trial in state["trials"]]))`

/** Runs the same trials with this machine's Python. */
export async function check({ dir, out }) {
  const input = await readFile(join(out, 'trials.json'), 'utf8')
  const { trials } = JSON.parse(input)
  const local = JSON.parse(execFileSync('python3', ['-B', '-c', RERUN], { cwd: join(dir, 'app'), input }))
  const best = trials.toSorted((a, b) => a.loss - b.loss).slice(0, 3)
  return {
    table: best.map(({ params: { width, rate, decay }, loss }) => ({
      width,
      rate: rate.toPrecision(2),
      decay: decay.toPrecision(2),
      loss: loss.toFixed(3)
    })),
    checks: [
      {
        what: `each of the ${trials.length} trials has exactly the loss of a local run`,
        holds: trials.length > 0 && trials.every(({ loss }, i) => loss === local[i])
      }
    ]
  }
}
