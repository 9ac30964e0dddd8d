import { spawn } from 'node:child_process'
import { existsSync } from 'node:fs'
import { join } from 'node:path'
import { expect, it } from 'vitest'
import { builtProgram } from '../../src/util/program-files.ts'
import { endOf } from '../support/command.ts'
import { folder } from '../support/folder.ts'
import { startNode } from '../support/nodes.ts'

const DATA = '.local/share/nightshift'

async function uninstall(home: string) {
  const args = [builtProgram('cli/main.js'), 'uninstall', '--yes']
  return await endOf(spawn(process.execPath, args, { env: { HOME: home, PATH: process.env['PATH'] } }))
}

it.each([`${DATA}/glacier`, `${DATA}/worker`, '.cache/nightshift/.labs/glacier'])(
  "deletes nothing if a coordinator's data is in %s",
  async dir => {
    const home = await folder()
    await (await startNode('coordinator', join(home, dir), ['--no-containers'])).stop()
    expect((await uninstall(home)).stderr).toContain('NS_E_USAGE')
    expect(existsSync(join(home, dir, 'identity.key'))).toBe(true)
  }
)

it("deletes the data of this machine's worker", async () => {
  const home = await folder({ [`${DATA}/worker/identity.key`]: 'key' })
  const { code, stderr } = await uninstall(home)
  expect(code, stderr).toBe(0)
  expect(existsSync(join(home, DATA))).toBe(false)
})
