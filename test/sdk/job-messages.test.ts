import { describe, expect, it } from 'vitest'
import { pausedReason } from '../../src/model/job-history.ts'
import { defaultJobName, programInJobName } from '../../src/model/job-name.ts'
import type { JobView } from '../../src/model/job-view.ts'
import { WarningFilter } from '../../src/sdk/client/warning-filter.ts'
import { placementError } from '../../src/sdk/jobs/job-errors.ts'

const job = (fields: Partial<JobView>): JobView =>
  ({ id: 'j-1', verification: { suspect: false }, ...fields }) as JobView

describe('the remedy of a job that was not placed', () => {
  it("takes the reason's command, whatever its text says", () => {
    const reason = { ...pausedReason('j-1'), text: 'reworded' }
    expect(placementError(job({ reason })).remedy).toMatch(/^run "nightshift job resume j-1", and it resumes/)
  })

  it('still shows the command of a coordinator that has only a text', () => {
    const { code, text } = pausedReason('j-1')
    const { message, remedy } = placementError(job({ reason: { code, text } }))
    expect(message).toContain('nightshift job resume j-1')
    expect(remedy).toMatch(/^add what is missing/)
  })
})

describe('warnings', () => {
  it('shows the urgent ones at once, and the others at the end', () => {
    const filter = new WarningFilter()
    const view = job({ warnings: ['a', 'b'], warningDetails: [{ text: 'b', isUrgent: true }] })
    expect([filter.urgent(view), filter.urgent(view), filter.remaining(view)]).toEqual([['b'], [], ['a']])
  })

  it('suggests a command once, although its text changes', () => {
    const filter = new WarningFilter()
    const shown = (text: string, command: string): readonly string[] =>
      filter.urgent(job({ warnings: [text], warningDetails: [{ text, command, isUrgent: true }] }))
    expect([shown('a', 'x'), shown('b', 'x'), shown('c', 'y')]).toEqual([['a'], [], ['c']])
  })

  it('loses none of a coordinator that sends no details', () => {
    const filter = new WarningFilter()
    const view = job({ warnings: ['a'] })
    expect([filter.urgent(view), filter.remaining(view)]).toEqual([[], ['a']])
  })
})

it('keeps the default job name that earlier releases have stored', () => {
  expect(defaultJobName('melt', 'patients on ward 3.csv')).toBe('melt on patients on ward 3.csv')
  expect(programInJobName('melt on patients on ward 3.csv')).toBe('melt')
})
