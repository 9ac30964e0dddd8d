import { chmod, symlink } from 'node:fs/promises'
import { join } from 'node:path'
import { expect, it, onTestFinished, vi } from 'vitest'
import { scaffoldBlock } from '../../src/blocks/scaffold.ts'
import { runAndCheck } from '../../src/cli/example/example-run.ts'
import { folder } from '../support/folder.ts'

it("no link in a team's folder for results has a file of this user carried to the next round", async () => {
  const [mine, out, dir] = [await folder({ key: 'secret' }), await folder(), await folder()]
  onTestFinished(() => void vi.unstubAllEnvs())
  for (const name of ['DATA', 'CLUSTER']) vi.stubEnv(`NIGHTSHIFT_${name}`, join(mine, name))
  await scaffoldBlock('app', dir, { name: 'hello' })
  await chmod(out, 0o777)
  await symlink(mine, join(out, 'model'))
  const rounds = { count: 2, carry: { 'model/key': 'app/model' } }
  const example = { name: 'hello', summary: '', files: [], dir, rounds }
  const options = { out, input: join(dir, 'README.md'), output: 'table' as const }
  await symlink('example', join(dir, 'input'))
  await expect(runAndCheck(example, options)).rejects.toMatchObject({ code: 'NS_E_PATH_UNSAFE' })
})
