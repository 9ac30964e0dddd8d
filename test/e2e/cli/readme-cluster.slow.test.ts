import { readFile } from 'node:fs/promises'
import { expect, it, onTestFinished } from 'vitest'
import { UserMachines } from '../../support/user-machines.ts'

it("runs the README's local cluster and its example", async () => {
  const script = /## Try a local cluster\n\n((?: {4}.*\n)+)/.exec(await readFile('README.md', 'utf8'))?.[1] ?? 'false'
  const machines = await UserMachines.make()
  onTestFinished(async () => await machines.close())
  expect(await machines.output(script)).toContain('the result is right')
  await expect.poll(async () => await machines.pids()).toEqual([])
})
