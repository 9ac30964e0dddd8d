import { expect, it } from 'vitest'
import { DIFFERENCES } from './differences.ts'
import { missingFrom, PARTS, readSnapshot, surfaceOf } from './surface/surface.ts'

it('keeps the documented surface of the last release, apart from the permitted differences', async () => {
  const missing: string[] = []
  for (const part of PARTS) missing.push(...missingFrom(await surfaceOf(process.cwd(), part), await readSnapshot(part)))
  const permitted = DIFFERENCES.flatMap(({ surface }) => surface ?? [])
  expect(missing.filter(line => !permitted.some(pattern => pattern.test(line)))).toEqual([])
  expect(
    permitted.filter(pattern => !missing.some(line => pattern.test(line))),
    'needless'
  ).toEqual([])
})
