import { readFile } from 'node:fs/promises'
import { join } from 'node:path'
import { expect, onTestFinished } from 'vitest'
import { followTranscript } from '../../support/transcript.ts'
import { UserMachines } from '../../support/user-machines.ts'

/** Types the tutorial's commands on three machines, and compares what they print. Needs network namespaces. */
export async function followTutorial(installation: string): Promise<void> {
  const machines = await UserMachines.make({ installation })
  onTestFinished(async () => await machines.close())
  await machines.addMachine('host1', { behindNat: true })
  const { output } = await followTranscript(machines, await readFile(join(installation, 'docs/tutorial.md'), 'utf8'), {
    prompts: { laptop: 'laptop', desktop: 'desktop', volunteer: 'host1' },
    placeholders: { CODE: '\\S+', INVITATION: 'nsinvite_\\w+', JOB: '\\S+' }
  })
  expect(Number(/^you have ([\d.]+) BYC/m.exec(output)?.[1])).toBeGreaterThan(0)
}
