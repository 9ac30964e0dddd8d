import { readFile, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { afterAll, beforeAll, describe, expect, it } from 'vitest'
import { CommandFolder } from '../../support/command.ts'

describe('examples without containers', () => {
  let folder: CommandFolder
  beforeAll(async () => {
    folder = await CommandFolder.make()
  })
  afterAll(async () => {
    await folder.remove()
  })

  it('lists, runs and verifies an example', async () => {
    const listed = await folder.run(['example', 'list', '--output', 'json'])
    expect(JSON.parse(listed.stdout)).toEqual(expect.arrayContaining([{ name: 'mathematics', installed: true }]))

    const { code, stdout } = await folder.run(['example', 'run', 'mathematics'])
    expect(stdout).toContain('59649589127497217')
    expect(stdout).toContain('the result is right')
    expect(code).toBe(0)

    // Create an app from the example and edit it.
    expect((await folder.run(['app', 'new', 'mine', '--like', 'mathematics'])).code).toBe(0)
    await writeFile(join(folder.dir, 'mine/app/main.py'), 'print("nothing")\n')
    expect((await folder.run(['app', 'validate', 'mine'])).code).toBe(0)
  })

  it('runs on an existing cluster with bundled or user input', async () => {
    expect((await folder.run(['cluster', 'up', '--workers', '2'])).code).toBe(0)
    try {
      for (const name of ['simulation', 'logs', 'partitioning/time']) {
        const { code, stdout, stderr } = await folder.run(['example', 'run', name])
        expect(stdout, stderr).toContain('the result is right')
        expect(code).toBe(0)
      }

      const line = '192.0.2.1 - - [10/Oct/2026:13:55:36 +0000] "GET /mine HTTP/1.1" 200 2326 "-" "-"\n'
      await writeFile(join(folder.dir, 'mine.log'), line)
      const own = await folder.run(['example', 'run', 'logs', '--input', 'mine.log', '--out', 'own'])
      expect(own.code, own.stderr).toBe(0)
      expect(await readFile(join(folder.dir, 'own/report.json'), 'utf8')).toContain('/mine')
    } finally {
      await folder.run(['cluster', 'down'])
    }
  })
})
