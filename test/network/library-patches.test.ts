import { execFileSync } from 'node:child_process'
import { createHash } from 'node:crypto'
import { existsSync, readdirSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { generateKeyPair } from '@libp2p/crypto/keys'
import type { MultiaddrConnection, Upgrader } from '@libp2p/interface'
import { multiaddr } from '@multiformats/multiaddr'
import { writer } from 'protons-runtime'
import { expect, it, onTestFinished } from 'vitest'
import { shareHandshakes } from '../../src/network/libp2p/handshakes.ts'
import { createNode } from '../../src/network/libp2p/node.ts'
import { tcpSocketOf } from '../../src/network/libp2p/socket.ts'
import { Traffic } from '../../src/network/libp2p/traffic.ts'
import '../../src/protocol/codec.ts'

const PATCH_DIR = 'src/network/libp2p'
const ROW = /^\| `(.+?)` \| (.+?) \| .+ \| (.+) \|$/gm

const patches = [...readFileSync(join(PATCH_DIR, 'README.md'), 'utf8').matchAll(ROW)].map(
  ([, file = '', packages = '', tests = '']) => ({ file, packages: packages.split(', '), tests: tests.split(', ') })
)
const patchedPackages = [...new Set(patches.flatMap(({ packages }) => packages))].sort()

const readJson = <T>(file: string): T => JSON.parse(readFileSync(file, 'utf8')) as T
const versionAt = (dir: string): string => readJson<{ version: string }>(join(dir, 'package.json')).version

function codeDigest(dir: string): string {
  const hash = createHash('sha256')
  for (const file of readdirSync(dir, { recursive: true, encoding: 'utf8' }).sort())
    if (file.endsWith('.js') && !file.includes('node_modules')) hash.update(readFileSync(join(dir, file)))
  return hash.digest('hex').slice(0, 16)
}

it('documents every patch with a reason and existing tests', () => {
  const files = readdirSync(PATCH_DIR).filter(file => file.endsWith('.ts'))
  expect(patches.map(({ file }) => file).sort()).toEqual(['../../protocol/protons-patches.ts', ...files].sort())
  expect(patches.flatMap(({ tests }) => tests).filter(name => !existsSync(`test/network/${name}.test.ts`))).toEqual([])
})

it('pins patched packages and the rest of libp2p to the installed versions', () => {
  const { devDependencies } = readJson<{ devDependencies: Record<string, string> }>('package.json')
  for (const [name, range] of Object.entries(devDependencies))
    if (name.includes('libp2p') || patchedPackages.includes(name))
      expect(range, name).toBe(versionAt(`node_modules/${name}`))
})

it('runs on the library code that the patches were reviewed against', async () => {
  const installed = Object.keys(readJson<{ packages: object }>('package-lock.json').packages)
  const lines = patchedPackages.flatMap(name => {
    const copies = installed.filter(dir => dir.endsWith(`node_modules/${name}`))
    expect(copies, name).not.toEqual([])
    return copies.map(dir => `${dir} ${versionAt(dir)} ${codeDigest(dir)}\n`)
  })
  await expect(lines.join(''), `see ${PATCH_DIR}/README.md`).toMatchFileSnapshot('support/patched-packages.txt')
})

it('encodes a uint64 of 2^31, which unpatched protons gets wrong', () => {
  const varint = '128,128,128,128,8'
  expect(
    writer()
      .uint64(2n ** 31n)
      .finish()
      .join()
  ).toBe(varint)
  const script = "import { writer } from 'protons-runtime'; console.log(writer().uint64(2n ** 31n).finish().join())"
  const unpatched = execFileSync(process.execPath, ['--input-type=module', '-e', script], { encoding: 'utf8' })
  expect(unpatched.trim(), 'fixed upstream: remove the patch').not.toBe(varint)
})

it('finds the TCP socket of a connection and counts the bytes that pass it', async () => {
  const start = async (traffic: Traffic) => {
    const node = await createNode({
      privateKey: await generateKeyPair('Ed25519'),
      listen: ['/ip4/127.0.0.1/tcp/0'],
      announce: [],
      profile: 'local',
      bans: { isBanned: () => false },
      traffic
    })
    onTestFinished(async () => await node.stop())
    await node.start()
    return node
  }
  const traffic = new Traffic()
  const [client, server] = [await start(traffic), await start(new Traffic())]
  const socket = tcpSocketOf(await client.dial(server.getMultiaddrs()))
  expect(socket?.remoteAddress).toBe('127.0.0.1')
  await expect.poll(() => traffic.bytes - (socket?.bytesRead ?? 0) - (socket?.bytesWritten ?? 0)).toBe(0)
})

it('reserves handshake capacity for other subnets while one floods the node', async () => {
  const upgrader: Pick<Upgrader, 'upgradeInbound'> = { upgradeInbound: () => Promise.reject(new Error('timeout')) }
  const admits = shareHandshakes(upgrader)
  const connection = { remoteAddr: multiaddr('/ip4/192.0.2.1/tcp/1') } as MultiaddrConnection
  const { signal } = new AbortController()
  const pending = Array.from({ length: 2000 }, () => upgrader.upgradeInbound(connection, { signal }))
  expect([admits('192.0.2.1'), admits('198.51.100.1')]).toEqual([false, true])
  await Promise.allSettled(pending)
  expect(admits('192.0.2.1')).toBe(true)
})
