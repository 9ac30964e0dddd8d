import { spawn } from 'node:child_process'
import { chmod, mkdir, readFile, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { afterAll, beforeAll, expect, it, onTestFinished } from 'vitest'
import type { Finding } from '../../../src/model/findings.ts'
import { processesOf, processCmdline, signalProcess } from '../../../src/runtime/processes.ts'
import { cacheDirectory } from '../../../src/util/paths.ts'
import { builtProgram } from '../../../src/util/program-files.ts'
import { DENIED_MESSAGE, pathWithBubblewrap, pathWithoutOptions } from '../../support/bubblewrap.ts'
import { endOf } from '../../support/command.ts'
import { folder } from '../../support/folder.ts'
import { Internet } from '../../support/netns.ts'

let internet: Internet
beforeAll(async () => {
  internet = await Internet.make()
  await internet.host('lab', 1)
})
afterAll(async () => await internet.close())

/** An empty home directory, whose nodes end with the test. */
async function newHome(variables: NodeJS.ProcessEnv = {}) {
  const dir = await folder()
  const env = {
    PATH: process.env['PATH'],
    HOME: dir,
    DOCKER_HOST: 'none',
    NIGHTSHIFT_CACHE: cacheDirectory(),
    ...variables
  }
  const spawnVia = (prefix: readonly string[], args: readonly string[]) => {
    const [file = '', ...rest] = [
      ...internet.on('lab'),
      ...prefix,
      process.execPath,
      builtProgram('cli/main.js'),
      ...args
    ]
    return spawn(file, rest, { env, cwd: dir })
  }
  const via =
    (...prefix: string[]) =>
    async (...args: string[]): Promise<any> =>
      JSON.parse((await endOf(spawnVia(prefix, [...args, '--output', 'json']))).stdout) as unknown
  const nodes = async (): Promise<number[]> => {
    const pids = await processesOf([Number(process.getuid?.())])
    const words = await Promise.all(pids.map(processCmdline))
    return pids.filter((_, i) => words[i]?.includes('--data') === true && words[i].join().includes(dir))
  }
  onTestFinished(async () => (await nodes()).forEach(pid => signalProcess(pid, 'SIGKILL')))
  return { dir, data: join(dir, '.local/share/nightshift'), env, spawnVia, via, run: via(), nodes }
}

const AT_TERMINAL = ['/usr/bin/python3', '-c', 'import pty, sys; pty.spawn(sys.argv[1:])']
const onHost = (name: string): string[] => [
  'unshare',
  '--uts',
  'sh',
  '-c',
  `echo ${name} > /proc/sys/kernel/hostname; exec "$@"`,
  'sh'
]

it("with a denied bubblewrap, up asks once and then runs only the owner's jobs", async () => {
  const home = await newHome({ PATH: await pathWithBubblewrap('denied') })
  const { error } = await home.run('up')
  expect(error).toMatchObject({ code: 'NS_E_ISOLATION', message: expect.stringContaining(DENIED_MESSAGE) })
  expect(error.remedy).toMatch(/apparmor_parser.*--allow-process-isolation/)
  expect(await home.nodes()).toEqual([])

  const asked = home.spawnVia(AT_TERMINAL, ['up'])
  asked.stdout.on('data', text => String(text).includes('[y/N]') && asked.stdin.write('y\n'))
  expect((await endOf(asked)).stdout).toContain('this machine works')
  expect((await home.run('up')).worker.platforms).toContain('host')
  expect(await endOf(home.spawnVia([], ['map', 'echo', ':::', 'a']))).toMatchObject({ code: 0, stdout: 'a\n' })

  const manifest = { name: 'xy', version: '1.0', type: 'app', platform: 'python-wasm' }
  const downloaded = await folder({ 'manifest.json': manifest, 'app/main.py': '' })
  expect(await home.run('app', 'push', downloaded)).toMatchObject({ error: { code: 'NS_E_ISOLATION' } })

  home.env.PATH = process.env['PATH']
  const unsandboxed = await home.nodes()
  await home.run('up')
  expect((await home.nodes()).filter(pid => !unsandboxed.includes(pid))).toHaveLength(2)
  expect(await home.run('app', 'push', downloaded)).not.toHaveProperty('error')
})

it('up stops its coordinator when the worker fails', async () => {
  const home = await newHome()
  await mkdir(join(home.data, 'worker/state'), { recursive: true, mode: 0o700 })
  await writeFile(join(home.data, 'worker/state/CURRENT'), 'damaged')
  expect(await home.run('up')).toMatchObject({ error: { code: 'NS_E_DATA_CORRUPT' } })
  expect(await home.nodes()).toEqual([])
})

it('hosts that share a home get separate nodes, and doctor and down tolerate corrupt state', async () => {
  const home = await newHome({ NIGHTSHIFT_CACHE: undefined })
  const [first, second] = [home.via(...onHost('node1')), home.via(...onHost('node2'))]
  const { join: invitation } = await first('up')
  const membership = await readFile(join(home.data, 'worker/own-cluster.json'), 'utf8')
  expect(await second('join', String(invitation.code))).toMatchObject({ joined: 'node1' })
  const { nodes } = (await first('node', 'list')) as { nodes: { name: string }[] }
  expect(nodes.map(({ name }) => name).sort()).toEqual(['node1', 'node2'])
  expect(await second('service', 'install', '--dry-run')).toMatchObject({
    file: expect.stringMatching(/nightshift-worker-node2\.service$/),
    text: expect.stringContaining('ConditionHost=node2')
  })
  expect(await second('down', '--leave')).toEqual({ stopped: ['worker'], left: true })
  expect(await readFile(join(home.data, 'worker/own-cluster.json'), 'utf8')).toBe(membership)

  const lab = await folder({ 'cache/nightshift/file': '' })
  await chmod(lab, 0o777)
  home.env.NIGHTSHIFT_CACHE = join(lab, 'cache/nightshift')
  await writeFile(join(home.data, 'coordinator/api.json'), '{')
  const codes = ((await first('doctor')).checks as Finding[]).map(({ code }) => code)
  expect(codes).toEqual(expect.arrayContaining(['CHECK_FAILED', 'NODE_SICK', 'RUNNING']))
  expect(codes).not.toContain('NO_AUCTIONS')
  expect(await first('down')).toMatchObject({ stopped: ['worker', 'coordinator'] })
  expect(await home.nodes()).toEqual([])
})

it('doctor reports each failed self-test with its cause', async () => {
  const home = await newHome({ PATH: await pathWithoutOptions(['--remount-ro']) })
  const checks = (await home.run('doctor')).checks as Finding[]
  const results = checks.filter(({ code }) => code === 'SELF_TEST')
  expect(
    results.map(({ text }) => /of (\S+) failed.*Unknown option --remount-ro/.exec(text)?.[1] ?? text).sort()
  ).toEqual(['docker', 'host', 'python-wasm', 'wasm'])
  expect(checks.find(({ code }) => code === 'NOT_RUNNING')?.remedy).toContain('"nightshift up"')
})

it('every platform passes its self-test with bubblewrap 0.6', async () => {
  const home = await newHome({ PATH: await pathWithBubblewrap('old') })
  expect(((await home.run('doctor')).checks as Finding[]).filter(({ code }) => code === 'SELF_TEST')).toMatchObject([
    { severity: 'ok', text: expect.stringContaining('docker, host, python-wasm, wasm') }
  ])
})
