import { afterAll, beforeAll, describe, expect, it } from 'vitest'
import { allExamples } from '../../../src/sdk/examples/catalog.ts'
import { CommandFolder } from '../../support/command.ts'

/** Needs a container platform, and takes an hour on a small machine. */
describe('every example', async () => {
  const names = (await allExamples()).map(({ name }) => name)
  let folder: CommandFolder
  beforeAll(async () => {
    folder = await CommandFolder.make()
    // Needed by one "partitioning" case. The other optional components are in the checkout.
    expect((await folder.run(['engine', 'install', 'languages'])).code).toBe(0)
    expect((await folder.run(['cluster', 'up', '--workers', '2'])).code).toBe(0)
  }, 900_000)
  afterAll(async () => {
    await folder.run(['cluster', 'down'])
    await folder.remove()
  })

  it.each(names)(
    '%s produces a correct result',
    async name => {
      const { code, stdout, stderr } = await folder.run(['example', 'run', name])
      expect(stdout, stderr).toContain('the result is right')
      expect(stdout).not.toContain('skipped because a tool is missing')
      expect(code).toBe(0)
    },
    1_800_000
  )
})
