import { chmod, chown, stat, utimes } from 'node:fs/promises'
import { join } from 'node:path'
import { afterEach, beforeEach, expect, it, onTestFinished, vi } from 'vitest'
import { CommandFolder } from '../../support/command.ts'
import { folder } from '../../support/folder.ts'

beforeEach(async () => void vi.stubEnv('NIGHTSHIFT_CACHE', await folder()))
afterEach(() => vi.unstubAllEnvs())

/** Whether a command that spools stdin uses `TMPDIR` after `prepare` has changed it. */
async function isUsed(prepare: (tmp: string) => Promise<unknown>): Promise<boolean> {
  const place = await CommandFolder.make()
  onTestFinished(async () => await place.remove())
  const tmp = join(place.dir, 'tmp')
  await prepare(tmp)
  await utimes(tmp, 0, 0)
  expect(await place.run(['engine', 'test', 'lines', '--input', '-'], 'a\n')).toMatchObject({ code: 0 })
  return (await stat(tmp)).mtimeMs > 0
}

it('avoids a world-writable TMPDIR without the sticky bit', async () => {
  expect(await isUsed(async tmp => await chmod(tmp, 0o777))).toBe(false)
})

it.runIf(process.getuid?.() === 0)('avoids a TMPDIR owned by another user', async () => {
  expect(await isUsed(async tmp => await chown(tmp, 65534, 65534))).toBe(false)
})

it('uses a sticky TMPDIR, or one in a trusted team directory', async () => {
  expect(await isUsed(async tmp => await chmod(tmp, 0o1777))).toBe(true)
  vi.stubEnv('NIGHTSHIFT_TEAM_FOLDERS', '/')
  expect(await isUsed(async tmp => await chmod(tmp, 0o777))).toBe(true)
})
