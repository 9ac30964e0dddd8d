import { expect, it } from 'vitest'
import { differenceAdvice, partsOf } from '../../src/coordinator/verification/pipeline/advice.ts'
import { withSightings } from '../../src/coordinator/verification/pipeline/sightings.ts'
import type { JobRecord } from '../../src/coordinator/job-state.ts'
import type { Difference } from '../../src/model/comparison.ts'
import { simulatedJob } from '../simulation/jobs.ts'

const FILES = ['md1.xtc', 'md1.gro', 'md1.log', 'md1.cpt', 'meta.csv', 'series.csv']
const inFile = (file: string, more: Partial<Difference> = {}): Difference => ({
  ...{ severity: 'uncertain', file, place: 'byte 1', expected: 'a', actual: 'b' },
  ...more
})

/** The options that a job proposes after two hosts, or two runs of the coordinator, have shown these differences. */
function adviceFor(differences: Difference[], isRepeat: boolean, more: Partial<JobRecord> = {}): string | undefined {
  const record = simulatedJob('j-aaaaaaaaaaaaaaaa', {}, 0n, { platform: 'docker', runs_commands: true })
  const parts = differences.flatMap(difference => partsOf(difference, FILES))
  const differenceKinds = withSightings([], parts, { suspects: [], isRepeat })
  const disputes = differences.map(largest => ({ chunk: 0, machines: ['a', 'b'], largest }))
  return differenceAdvice({ ...record, state: 'COMPLETED', differenceKinds, differences: disputes, ...more })?.text
}

const optionsIn = (advice = ''): string | undefined => /add: (.*)/.exec(advice)?.[1]

it('proposes one complete line, and shows the file that it leaves out', () => {
  const advice = adviceFor([inFile('md1.cpt'), inFile('md1.log'), inFile('/dev/stderr')], true)
  expect(optionsIn(advice)).toBe("--check '*.xtc' --check '*.gro' --check '*.csv' --determinism bitwise")
  expect(advice).toContain('md1.cpt, byte 1')
})

it('blames the machine only after the program has been seen to repeat', () => {
  expect(optionsIn(adviceFor([inFile('md1.xtc')], false))).not.toContain('class')
  expect(optionsIn(adviceFor([inFile('md1.xtc')], false, { referenceRuns: 2, verified: 1 }))).toBe(
    '--determinism class'
  )
})

it('filters the lines of one file, and keeps all numbers exact', () => {
  expect(optionsIn(adviceFor([inFile('meta.csv', { format: 'comments' })], true))).toMatch(
    /^--determinism bitwise --compare-through 'meta\.csv=grep /
  )
})

it('proposes no line that would check nothing', () => {
  expect(
    optionsIn(
      adviceFor(
        FILES.map(file => inFile(file)),
        true
      )
    )
  ).toBeUndefined()
})
