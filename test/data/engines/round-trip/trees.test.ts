import { execFileSync } from 'node:child_process'
import { chmod, link, mkdir, symlink } from 'node:fs/promises'
import { join } from 'node:path'
import { expect, it } from 'vitest'
import { withTreeDetails } from '../../../../src/data/engines/tree-details.ts'
import { openSource } from '../../../../src/data/sources/input-files.ts'
import { folder } from '../../../support/folder.ts'
import { assemble, partition, warnings, refusedThenLossy } from '../support.ts'

async function tree(): Promise<string> {
  const dir = await folder({ 'bin/run': 'x', 'bin/note': 'y' })
  await chmod(join(dir, 'bin/run'), 0o755)
  await symlink('bin', join(dir, 'tools'))
  for (const path of ['var/empty', '.private/empty', 'node_modules/empty'])
    await mkdir(join(dir, path), { recursive: true })
  return dir
}

const listed = (archive: Buffer | undefined): string[] =>
  String(execFileSync('tar', ['tvf', '-'], { input: archive }))
    .trim()
    .split('\n')
    .map(line => line.replace(/ .* /, ' '))

it('puts modes into the chunks, and names what they lack', async () => {
  const dir = await tree()
  const { files } = await openSource(dir)
  const params = await withTreeDetails({}, dir, files)
  expect(JSON.stringify(params)).not.toContain('.private')
  const [bin] = await partition('code', files, params)
  expect(listed(bin)).toEqual(['-rw-r--r-- bin/note', '-rwxr-xr-x bin/run'])
  expect(warnings).toEqual([expect.stringMatching(/: tools$/), expect.stringMatching(/: var\/empty$/)])
})

it('makes the chunks of earlier releases for their parameters', async () => {
  const [bin] = await partition('code', (await openSource(await tree())).files)
  expect(listed(bin)).toEqual(['-rw-r--r-- bin/note', '-rw-r--r-- bin/run'])
})

it('writes no link of a result, and names it', async () => {
  const dir = await tree()
  await link(join(dir, 'bin/run'), join(dir, 'bin/twin'))
  const archive = execFileSync('tar', ['cf', '-', '--sort=name', '-C', dir, './bin', './tools', './var'])
  const written = await refusedThenLossy(async more => await assemble('code', [{ 'p.tar': archive }], { ...more }))
  expect(Object.keys(written)).toEqual(['bin/note', 'bin/run'])
  expect(warnings).toEqual([expect.stringMatching(/: bin\/twin, tools$/), expect.stringMatching(/: var\/empty$/)])
})
