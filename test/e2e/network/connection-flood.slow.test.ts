import { once } from 'node:events'
import { connect } from 'node:net'
import { expect, it, onTestFinished, vi } from 'vitest'
import { loadIdentity } from '../../../src/network/identity.ts'
import { folder } from '../../support/folder.ts'
import { Api, ended, launch, startNode } from '../../support/nodes.ts'
import { submitNoops } from '../../support/wasm.ts'

it.runIf(process.platform === 'linux')(
  'a connection flood neither exhausts file descriptors nor locks out an allowlisted worker',
  async () => {
    const dir = await folder({})
    const workerDir = await folder({})
    const { peerId } = await loadIdentity(workerDir)
    const options = ['--listen', '/ip4/127.0.0.1/tcp/0', '--profile', 'local', '--trust', peerId]
    const coordinator = await launch(['prlimit', '--nofile=256'], 'coordinator', `${dir}/coordinator`, options)
    onTestFinished(async () => await coordinator.stop())
    const [address = ''] = coordinator.addresses
    let isOver = false
    onTestFinished(() => void (isOver = true))
    const holdConnection = (): Promise<unknown> => {
      const socket = connect(Number(/tcp\/(\d+)/.exec(address)?.[1]), '127.0.0.1').on('error', () => undefined)
      socket.resume().once('close', () => setTimeout(() => isOver || void holdConnection(), 500))
      return once(socket, 'connect').catch(() => undefined)
    }
    for (let i = 0; i < 300; i++) await holdConnection()
    await vi.waitFor(() => expect(coordinator.log()).toContain('low on file descriptors'))

    const worker = await startNode('worker', workerDir, ['--peer', address])
    onTestFinished(async () => await worker.stop())
    const api = await Api.of(coordinator.dataDir)
    expect((await api.waitFor(await submitNoops(api, 3), ended, 180_000)).state).toBe('COMPLETED')
    expect(coordinator.log()).not.toContain('EMFILE')
  }
)
