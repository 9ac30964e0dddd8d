import { spawnSync } from 'node:child_process'
import { chown } from 'node:fs/promises'
import { join } from 'node:path'
import { expect, it, onTestFinished } from 'vitest'
import { folder } from '../../support/folder.ts'
import { Api, launch, startNode } from '../../support/nodes.ts'

const AS_NOBODY = ['setpriv', '--reuid', '65534', '--regid', '65534', '--clear-groups', '--']
const canRunAsNobody =
  spawnSync(AS_NOBODY[0] ?? '', [...AS_NOBODY.slice(1), process.execPath, 'dist/cli/main.js', '--version']).status === 0

it.runIf(canRunAsNobody).each([
  ['no containers to an untrusted coordinator, and logs why', false],
  ["containers to its owner's coordinator", true]
])('an unprivileged worker offers %s', async (_, isOwn) => {
  const coordinator = await startNode('coordinator', await folder(), ['--no-containers'])
  onTestFinished(async () => await coordinator.stop())
  const home = await folder()
  await chown(home, 65534, 65534)
  const worker = await launch(
    AS_NOBODY,
    'worker',
    join(home, 'data'),
    [
      ...['--listen', '/ip4/127.0.0.1/tcp/0', '--profile', 'local', '--engine', 'none', '--containers-of-others'],
      ...['--peer', coordinator.addresses[0] ?? '', ...(isOwn ? ['--own', coordinator.peerId] : [])]
    ],
    { HOME: home, NIGHTSHIFT_CACHE: join(home, 'cache') }
  )
  onTestFinished(async () => await worker.stop())
  const api = await Api.of(coordinator.dataDir)
  const machines = async (): Promise<string> => JSON.stringify(await api.call('GET', '/v1/computing/machines'))
  await expect.poll(machines, { timeout: 60_000 }).toContain('"wasm"')
  expect((await machines()).includes('"docker"')).toBe(isOwn)
  expect(worker.log()).toContain('this machine takes no containers of other people')
})
