import { NOOP_PEERS, noops, peerNoops } from '../noop.ts'
import { atLeast, type Line } from './lines.ts'

/** Compares no-op throughput with other schedulers: two workers each, on the same cores. */
export async function compareNoops(): Promise<readonly Line[]> {
  const ours = (await noops()).perSecond
  const lines: Line[] = []
  for (const { name, script, goal } of NOOP_PEERS) {
    const what = `no-op throughput relative to ${name}`
    const theirs = await peerNoops(script)
    if (theirs === undefined)
      lines.push({
        what,
        goal: `at least ${goal}`,
        why: `${name} is not installed; set NIGHTSHIFT_BENCH_PYTHON to a Python that has it`
      })
    else
      lines.push(
        atLeast(goal, '', what, ours / theirs, `${count(ours)} to ${count(theirs)}: ${(ours / theirs).toFixed(2)}`)
      )
  }
  return lines
}

const count = (value: number): string => Math.round(value).toLocaleString('en')
