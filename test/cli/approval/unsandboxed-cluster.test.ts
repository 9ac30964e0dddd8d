import { symlink } from 'node:fs/promises'
import { join } from 'node:path'
import { PassThrough } from 'node:stream'
import { expect, it, onTestFinished, vi } from 'vitest'
import { readBlock } from '../../../src/data/blocks/block-directory.ts'
import { detectIsolation } from '../../../src/runtime/sandbox/isolation.ts'
import { folder } from '../../support/folder.ts'
import { captureStream } from '../../support/heard.ts'
import { TERMINAL } from '../../../src/cli/terminal.ts'

it('requires approval to run an app on an unsandboxed cluster', async () => {
  // Hide bubblewrap and clear the cached detection result.
  vi.stubEnv('PATH', '')
  vi.resetModules()
  const { approveForCluster } = await import('../../../src/sdk/approval/unsandboxed.ts')
  const { runCommand } = await import('../../../src/cli/program.ts')
  vi.stubEnv('NIGHTSHIFT_CONFIG', await folder())
  vi.stubEnv('NIGHTSHIFT_TRUSTED_FOLDERS', '')
  onTestFinished(() => {
    vi.unstubAllEnvs()
    vi.resetModules()
  })
  let stderr = ''
  captureStream('stderr', text => {
    stderr += text
  })
  const type = (text: string): void => {
    const terminal = Object.assign(new PassThrough(), { isTTY: true })
    terminal.write(text)
    vi.spyOn(process, 'stdin', 'get').mockReturnValue(terminal as unknown as typeof process.stdin)
  }
  const manifest = { name: 'xy', version: '1.0', type: 'app', platform: 'python-wasm' }
  const app = await readBlock(await folder({ 'manifest.json': manifest, 'app/main.py': '' }))
  type('n\n')
  await expect(approveForCluster(TERMINAL, ['lines', app])).rejects.toMatchObject({ code: 'NS_E_ISOLATION' })
  expect(stderr).toContain('can do everything you can')
  const endpoint = { url: 'http://127.0.0.1:9', token: 'token' }
  const data = ['--data', join(await folder({ 'not-isolated': '', 'coordinator/api.json': endpoint }), 'coordinator')]
  const linked = join(await folder(), 'linked')
  await symlink(data[1] ?? '', linked)
  vi.stubEnv('NIGHTSHIFT_DATA', await folder())
  for (const words of [
    ['job', 'retry', 'j-aaaaaaaaaaaaaaaa', '--app', app.dir, ...data],
    ['app', 'push', app.dir, ...data],
    ['app', 'push', app.dir, '--data', linked],
    // Planning uploads the app, which a template could then reference by hash.
    ['job', 'plan', '--app', app.dir, ...data],
    ['cluster', 'chaos', '--app', app.dir, '--input', join(app.dir, 'manifest.json')]
  ]) {
    stderr = ''
    type('n\n')
    await runCommand(['node', 'nightshift', ...words])
    expect(stderr, words.join(' ')).toContain('was declined')
  }
  // Declares a container, but would run without one.
  const stock = { ...manifest, platform: 'docker', platform_config: { container: 'python:3', allow_wasm: true } }
  const disguised = await readBlock(await folder({ 'manifest.json': stock, 'app/main.py': '' }))
  type('n\n')
  await expect(approveForCluster(TERMINAL, [disguised])).rejects.toMatchObject({ code: 'NS_E_ISOLATION' })
  type('y\n')
  await approveForCluster(TERMINAL, [app])
  await approveForCluster(TERMINAL, [app])
})

it.runIf((await detectIsolation()) === 'namespaces')(
  "sandboxes apps or requires approval even if bubblewrap's availability changes",
  async () => {
    const { approveForCluster } = await import('../../../src/sdk/approval/unsandboxed.ts')
    const { clusterDown, clusterStop, clusterUp, localNetwork } = await import('../../../src/cluster/cluster.ts')
    vi.stubEnv('NIGHTSHIFT_TRUSTED_FOLDERS', '')
    onTestFinished(() => {
      vi.unstubAllEnvs()
      vi.resetModules()
    })
    const manifest = { name: 'xy', version: '1.0', type: 'app', platform: 'host', entrypoint: 'main.sh' }
    const app = await readBlock(await folder({ 'manifest.json': manifest, 'app/main.sh': '' }))
    const dir = await folder()
    const send = async (): Promise<void> =>
      await approveForCluster(TERMINAL, [app], { dataDir: join(dir, 'coordinator') })
    const path = process.env['PATH']
    vi.stubEnv('PATH', '')
    expect(await localNetwork(dir)).toContain('--allow-process-isolation')
    vi.stubEnv('PATH', path)
    captureStream('stderr', () => undefined)
    await expect(send()).rejects.toMatchObject({ code: 'NS_E_ISOLATION' })
    const options = { dir, workers: 1, liars: 0, slow: 0 }
    const cluster = await clusterUp(options)
    onTestFinished(async () => await clusterDown(cluster))
    await send()
    // Approval is now skipped, so nodes must fail closed if bubblewrap breaks.
    expect(await localNetwork(dir)).not.toContain('--allow-process-isolation')
    await clusterStop(cluster)
    vi.stubEnv('PATH', '')
    await expect(clusterUp(options)).rejects.toMatchObject({ code: 'NS_E_ISOLATION' })
    vi.stubEnv('PATH', path)
  }
)

it('map warns on an unsandboxed cluster', async () => {
  const { runCommand } = await import('../../../src/cli/program.ts')
  vi.stubEnv('NIGHTSHIFT_DATA', await folder())
  onTestFinished(() => void vi.unstubAllEnvs())
  let stderr = ''
  captureStream('stderr', text => {
    stderr += text
  })
  const endpoint = { url: 'http://127.0.0.1:9', token: 'token' }
  const data = join(await folder({ 'not-isolated': '', 'coordinator/api.json': endpoint }), 'coordinator')
  await runCommand(['node', 'nightshift', 'map', '--data', data, '--', 'echo', ':::', 'a'])
  expect(stderr).toContain('can do everything you can')
})

it('requires approval to add a user to an unsandboxed cluster', async () => {
  const { runCommand } = await import('../../../src/cli/program.ts')
  let stderr = ''
  captureStream('stderr', text => {
    stderr += text
  })
  const terminal = Object.assign(new PassThrough(), { isTTY: true })
  terminal.write('n\n')
  vi.spyOn(process, 'stdin', 'get').mockReturnValue(terminal as unknown as typeof process.stdin)
  const endpoint = { url: 'http://127.0.0.1:9', token: 'token' }
  const data = join(await folder({ 'not-isolated': '', 'coordinator/api.json': endpoint }), 'coordinator')
  const add = ['node', 'nightshift', 'user', 'add', 'eve', '--data', data]
  await runCommand(add)
  expect(stderr).toContain('eve is not added')
  await runCommand([...add, '--allow-process-isolation'])
  expect(stderr).toContain('NS_E_NO_COORDINATOR')
})

it('the SDK requires allowProcessIsolation for an unsandboxed cluster', async () => {
  const { findCoordinator } = await import('../../../src/sdk/client/connect.ts')
  const endpoint = { url: 'http://127.0.0.1:9', token: 'token' }
  const cluster = await folder({ 'not-isolated': '', 'coordinator/api.json': endpoint })
  const client = await findCoordinator(join(cluster, 'coordinator'))
  const appOf = async (about: object): Promise<string> =>
    await folder({ 'manifest.json': { name: 'xy', version: '1.0', ...about }, 'app/main.py': '' })
  const app = await appOf({ platform: 'python-wasm' })
  const [refused, sent] = [{ code: 'NS_E_ISOLATION' }, { code: 'NS_E_NO_COORDINATOR' }]
  await expect(client.run({ app })).rejects.toMatchObject(refused)
  await expect(client.blocks.push(app)).rejects.toMatchObject(refused)
  await expect(client.run({ app, allowProcessIsolation: true })).rejects.toMatchObject(sent)
  await expect(client.blocks.push(app, { allowProcessIsolation: true })).rejects.toMatchObject(sent)
  await expect(client.run({ app: await appOf({ container: 'debian' }) })).rejects.toMatchObject(sent)
})
