import { Command } from 'commander'
import { expect, it } from 'vitest'
import { withJobOptions, withReuse, withSettings } from '../../src/cli/job/job-options.ts'
import { CHANGEABLE_SETTINGS, FLAG_SETTINGS, JOB_SETTINGS, withoutMoney } from '../../src/model/job-settings.ts'

const namesIn = (command: Command) => command.options.map(option => option.attributeName())
const optionName = (name: string) => (name === 'memoryMiB' ? 'memory' : name)

it('offers each setting under the name that the request reads', () => {
  const submitted = namesIn(withReuse(withJobOptions(new Command())))
  expect(submitted).toEqual(expect.arrayContaining(FLAG_SETTINGS.map(optionName)))
  expect(new Set(namesIn(withSettings(new Command())))).toEqual(new Set(CHANGEABLE_SETTINGS.map(optionName)))
})

it('lets a job inherit no setting that raises its cost', () => {
  const inherited = Object.keys(withoutMoney(JOB_SETTINGS))
  expect(inherited).toContain('taskTimeout')
  for (const name of ['budget', 'maxPrice', 'replicas', 'confidence', 'estimate']) expect(inherited).not.toContain(name)
})
