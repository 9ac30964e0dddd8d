import { chmod, readdir, readFile, stat } from 'node:fs/promises'
import { join } from 'node:path'
import { expect, it } from 'vitest'
import { localNetwork } from '../../src/cluster/cluster.ts'
import { runningNode, startNodeProcess, stopNodeProcess } from '../../src/cluster/node-process.ts'
import { folder } from '../support/folder.ts'

it.runIf(process.platform === 'linux').each(['coordinator', 'worker'] as const)(
  'a %s makes its data directory private and keeps its token out of logs and arguments',
  async role => {
    const [dir, dataDir] = [await folder(), await folder()]
    await chmod(dataDir, 0o755)
    const logFile = join(dir, 'node.log')
    const args = [role, '--no-containers', '--log-level', 'debug', ...(await localNetwork(dir))]
    const node = await startNodeProcess(args, { dataDir, logFile, owned: true })
    try {
      const token = (await runningNode(role, dataDir))?.token ?? ''
      for (const file of [logFile, `/proc/${node.pid}/cmdline`])
        expect(await readFile(file, 'utf8')).not.toContain(token)
    } finally {
      await stopNodeProcess(node)
    }
    const database = (await readdir(join(dataDir, 'state'))).map(name => join(dataDir, 'state', name))
    for (const path of [dataDir, logFile, ...database]) expect((await stat(path)).mode & 0o077, path).toBe(0)
  }
)
