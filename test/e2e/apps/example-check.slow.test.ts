import { expect, it, onTestFinished } from 'vitest'
import { CommandFolder } from '../../support/command.ts'

it('the built CLI runs an example and loads its check', async () => {
  const folder = await CommandFolder.make()
  onTestFinished(async () => await folder.remove())
  const { code, stdout, stderr } = await folder.run(['example', 'run', 'mathematics', '--output', 'json'])
  expect(code, stderr).toBe(0)
  expect(JSON.parse(stdout)).toMatchObject({ name: 'mathematics', right: true })
})
