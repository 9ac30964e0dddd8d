import { randomBytes } from 'node:crypto'
import { mkdir } from 'node:fs/promises'
import { join } from 'node:path'
import { Readable } from 'node:stream'
import { buffer } from 'node:stream/consumers'
import { BlobServiceClient, StorageSharedKeyCredential } from '@azure/storage-blob'
import { describe, expect, it, onTestFinished } from 'vitest'
import { openRemoteStore } from '../../src/data/sources/remote-stores.ts'
import { locationOf } from '../../src/model/address.ts'
import { MIB } from '../../src/model/units.ts'
import { openConnections } from '../../src/network/network-guard.ts'
import { crashRig } from '../support/crash.ts'
import { SERVERS, startDataServer } from '../support/data-servers.ts'
import { Api, ended } from '../support/nodes.ts'
import { pushWasm } from '../support/wasm.ts'
import { inverter } from './inverter.ts'

const { signal } = new AbortController()

describe.each([
  ['gcs', 'gs'],
  ['azure', 'az']
] as const)('a direct job on %s', (kind, scheme) => {
  it.runIf(SERVERS[kind] !== undefined)('passes through the window, and leaves only its outputs', async () => {
    const rig = await crashRig()
    await mkdir(join(rig.dir, 'server'))
    const { login, close } = await startDataServer(kind, join(rig.dir, 'server'))
    const connections = openConnections(true)
    onTestFinished(async () => {
      await Promise.all([close(), connections.close()])
      await rig.close()
    })
    const { accessKey, secretKey, params } = login
    if (kind === 'azure')
      await new BlobServiceClient(
        params['endpoint'] ?? '',
        new StorageSharedKeyCredential(accessKey, secretKey)
      ).createContainer('data')
    const open = async (path: string) =>
      await openRemoteStore({ kind, bucket: 'data', container: 'data', path, login }, connections)
    const inputs = [MIB + 1, 2 * MIB, 10].map(bytes => randomBytes(bytes))
    for (const [i, bytes] of inputs.entries())
      await (await open('in')).write(`${i} ä.bin`, Readable.from([bytes]), bytes.length, signal)

    const coordinator = await rig.start('coordinator', 'c', ['--allow-inner-sources'])
    await rig.start('worker', 'w', ['--peer', coordinator.addresses[0] ?? ''])
    const api = await Api.of(coordinator.dataDir)
    await api.call('POST', '/v1/auth/secrets', {
      secret: { id: 'key', secretType: kind, accessKey, params },
      secretKey
    })
    const { id }: { id: string } = await api.submit({
      app: await pushWasm(api, 'inverter', await inverter()),
      dataSource: locationOf(`${scheme}://data/in/`, 'key'),
      dataDestination: locationOf(`${scheme}://data/out/`, 'key'),
      config: { direct: true, replicas: 1 }
    })
    const job = await api.waitFor(id, ended, 180_000)
    expect(job.error).toBeUndefined()
    expect(job).toMatchObject({
      state: 'COMPLETED',
      direct: { writers: 'none' },
      warnings: expect.not.arrayContaining([expect.stringContaining('--direct')])
    })

    const outputs = await (await open('out/')).list(signal)
    expect(outputs.map(({ path }) => path)).toEqual(['out_0.bin', 'out_1.bin', 'out_2.bin'])
    for (const [i, output] of outputs.entries())
      expect((await buffer(output.open(0, signal))).equals(inputs[i]?.map(byte => ~byte) ?? Buffer.of())).toBe(true)
    expect(await (await open('out/.nightshift-staging/')).list(signal)).toEqual([])
    const { status } = await api.request('GET', `/v1/computing/content/${(await api.outputs(id))[1]?.sha256}`)
    expect(status).toBe(200)
  })
})
