import { readFile, rm, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { expect, vi } from 'vitest'
import type { JobView } from '../../../src/model/job-view.ts'
import { VolunteerPool } from '../../support/volunteers.ts'

export const FORGER = 'host1'

/** Runs a job while the first volunteer runs a changed copy of the app, and checks who is struck and who is paid. */
export async function runWithForger(
  pool: VolunteerPool,
  app: string,
  options: string,
  [script, from, to]: readonly [script: string, from: string, to: string]
): Promise<JobView> {
  const source = await readFile(pool.machines.path(app, 'app', script), 'utf8')
  expect(source).toContain(from)
  const forged = join(pool.forgeriesOf(FORGER), script)
  await writeFile(forged, source.replace(from, to), { mode: 0o755 })
  const before = await pool.earnings()
  const job = await pool.run(app, options).finally(async () => await rm(forged))
  // whether the forger is struck or only excluded depends on the CPUs that are drawn to check it
  expect((await pool.workers()).filter(({ name, strikes }) => strikes > 0 && name !== FORGER)).toEqual([])
  expect(job.disputes).toBeGreaterThan(0)
  await vi.waitFor(async () => {
    const paid = (await pool.earnings()).map((earned, i) => earned > (before[i] ?? 0))
    expect(paid).toEqual(pool.names.map(name => name !== FORGER))
  })
  expect(job.verification.suspect).toBe(false)
  return job
}

export async function pardonForger(pool: VolunteerPool): Promise<void> {
  await pool.json(`node pardon ${(await pool.workers()).find(({ name }) => name === FORGER)?.peer}`)
}

/** Shows that the machines' results differ in content: without a tolerance, they are told apart but not struck. */
export async function expectHonestDifferences(
  pool: VolunteerPool,
  app: string,
  options: string,
  remedy: RegExp
): Promise<void> {
  const { strikes, verification, warnings } = await pool.run(app, `${options} --tolerance 0`)
  expect(new Set(verification.differences?.map(({ largest }) => largest?.severity))).toEqual(new Set(['near']))
  expect(strikes).toBe(0)
  expect(warnings.join()).toMatch(new RegExp(`results of chunk \\d+ differ.*(${remedy.source})`, 's'))
}
