import { spawn } from 'node:child_process'
import { mkdir, mkdtemp, rm, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { text } from 'node:stream/consumers'
import { fileURLToPath } from 'node:url'
import { afterAll, beforeAll, describe, expect, it, vi } from 'vitest'
import { cacheDirectory } from '../../../src/util/paths.ts'
import { Api, startNode } from '../../support/nodes.ts'

const MAIN = fileURLToPath(new URL('../../../dist/cli/main.js', import.meta.url))
const NO_SANDBOX_WARNING = 'this app can do everything you can'

describe('a machine without bubblewrap and without a container engine', () => {
  let dir: string
  beforeAll(async () => {
    dir = await mkdtemp(join(tmpdir(), 'nightshift-e2e-'))
    await mkdir(join(dir, 'empty'))
    await writeFile(join(dir, 'numbers.txt'), '1\n2\n')
    expect(await nightshift('app', 'new', 'hello')).toMatchObject({ code: 0 })
  })

  afterAll(async () => {
    await rm(dir, { recursive: true, force: true })
  })

  async function nightshift(...args: readonly string[]): Promise<{ code: number | null; stderr: string }> {
    const env = {
      NO_COLOR: '1',
      HOME: dir,
      PATH: join(dir, 'empty'),
      DOCKER_HOST: `unix://${join(dir, 'no-engine')}`,
      NIGHTSHIFT_DATA: join(dir, 'data'),
      NIGHTSHIFT_CACHE: cacheDirectory()
    }
    const child = spawn(process.execPath, [MAIN, ...args], { cwd: dir, env, stdio: ['ignore', 'ignore', 'pipe'] })
    const code = new Promise<number | null>(resolve => child.once('close', resolve))
    return { stderr: await text(child.stderr), code: await code }
  }

  it('refuses untrusted apps despite --allow-process-isolation, and names the missing package', async () => {
    const { code, stderr } = await nightshift('worker', '--allow-process-isolation', '--no-mdns', '--no-dht')
    expect(code).toBe(1)
    expect(stderr).toContain('NS_E_ISOLATION')
    expect(stderr).toContain('install the package "bubblewrap"')
  })

  it('requires approval or --allow-process-isolation to run an app', async () => {
    const test = ['app', 'test', 'hello', '--input', 'numbers.txt'] as const
    const refused = await nightshift(...test)
    expect(refused).toMatchObject({ code: 1, stderr: expect.stringContaining(NO_SANDBOX_WARNING) as string })
    expect(refused.stderr).toContain('NS_E_ISOLATION')
    const ran = await nightshift(...test, '--allow-process-isolation')
    expect(ran, ran.stderr).toMatchObject({ code: 0, stderr: expect.stringContaining(NO_SANDBOX_WARNING) as string })
  })

  it('does not open the inspector on SIGUSR1', async () => {
    const node = await startNode('coordinator', join(dir, 'asked'), ['--no-containers'])
    const api = await Api.of(node.dataDir)
    try {
      node.process.kill('SIGUSR1')
      // The inspector would announce itself before these requests finish.
      for (let n = 0; n < 20; n++) await api.call('GET', '/v1/computing/status')
      expect(node.log()).not.toContain('Debugger listening')
    } finally {
      await node.stop()
    }
  })

  it('ignores SIGTSTP, so that apps do not run unsupervised', async () => {
    const node = await startNode('coordinator', join(dir, 'suspended'), ['--no-containers'])
    try {
      await (await Api.of(node.dataDir)).call('GET', '/v1/computing/status')
      node.process.kill('SIGTSTP')
      await vi.waitFor(() => expect(node.log()).toContain('cannot suspend a node'))
    } finally {
      node.process.kill('SIGCONT')
      await node.stop()
    }
  })

  it('runs own jobs on a local cluster with one warning', async () => {
    const ran = await nightshift('job', 'run', '--app', 'hello', '--input', 'numbers.txt', '--local-cluster', '1')
    expect(ran, ran.stderr).toMatchObject({ code: 0 })
    expect(ran.stderr.split(NO_SANDBOX_WARNING)).toHaveLength(2)
  })
})
