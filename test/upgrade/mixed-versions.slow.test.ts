import { mkdir, mkdtemp, readFile, rm, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterAll, beforeAll, expect, it, onTestFinished } from 'vitest'
import { Internet } from '../support/netns.ts'
import { LINE_BY_LINE, numberedLines, writeCopyApp } from './copy-app.ts'
import { builtRelease, environmentIn, exec, mainOf, RELEASES, ROOT } from './releases.ts'

/** Nodes of the first release speak another protocol. */
const COMPATIBLE = RELEASES.slice(1)
const INPUT = numberedLines('line', 6)

let dir: string
let internet: Internet
let hosts = 0

beforeAll(async () => {
  dir = await mkdtemp(join(tmpdir(), 'nightshift-mixed-'))
  internet = await Internet.make()
})

afterAll(async () => {
  await internet.close()
  await rm(dir, { recursive: true, force: true })
})

/** A machine in its own network namespace. It starts with the release installed. */
async function machine(prefix: string, commit: string) {
  const name = `${prefix}${hosts}`
  await internet.host(name, ++hosts)
  onTestFinished(async () => {
    const { stdout } = await exec('ip', ['netns', 'pids', internet.of(name)])
    // sandboxes may be gone with their node by then
    await exec('sh', ['-c', 'kill -KILL $0 || true', stdout])
  })
  const cwd = join(dir, `${name}-project`)
  await mkdir(cwd)
  let installed = await builtRelease(commit)
  const run = async (line: string, ...more: string[]): Promise<string> => {
    const [program = '', ...args] = [...internet.on(name), process.execPath, mainOf(installed), ...line.split(' ')]
    return (await exec(program, [...args, ...more], { cwd, env: environmentIn(join(dir, name)) })).stdout
  }
  return { cwd, home: join(dir, name), run, install: (): void => void (installed = ROOT) }
}

type Machine = Awaited<ReturnType<typeof machine>>

/** With the first machine's worker paused or stopped, only the other one can have done the work. */
async function expectRemoteWork({ cwd, run }: Machine): Promise<void> {
  await writeCopyApp(join(cwd, 'copy'))
  await writeFile(join(cwd, 'lines'), INPUT)
  await run(`job run --app ./copy ${LINE_BY_LINE} --input lines --out out --timeout 200`)
  expect(await readFile(join(cwd, 'out/result'), 'utf8')).toBe(INPUT)
  expect(await run('map line* --', 'tac {} > reversed; wc -l < {}')).toBe('6\n')
  expect(await readFile(join(cwd, 'reversed'), 'utf8')).toMatch(/^line 5\n/)
}

it.each(COMPATIBLE)(
  'an upgraded coordinator works with a worker of release $version, and resumes its map',
  async ({ commit }) => {
    const [first, second] = [await machine('a', commit), await machine('a', commit)]
    await second.run(`join ${JSON.parse(await first.run('up --output json')).join.code}`)
    await writeFile(join(first.cwd, 'a.txt'), 'ok a\n')
    await writeFile(join(first.cwd, 'b.txt'), 'no\n')
    await expect(first.run('map *.txt -- grep ok {}')).rejects.toMatchObject({ stdout: 'ok a\n' })

    first.install()
    const diagnosis = await first.run('doctor --output json').catch(({ stdout }: { stdout: string }) => stdout)
    expect.soft(diagnosis).toContain('"VERSION_OLD"')
    await first.run('down')
    await first.run('up')
    await writeFile(join(first.cwd, 'b.txt'), 'ok b\n')
    expect.soft(await first.run('map --resume-failed *.txt -- grep ok {}')).toBe('ok b\n')
    // map uses workers of release 0.2 only while no current one is connected
    process.kill(JSON.parse(await readFile(join(first.home, 'worker/api.json'), 'utf8')).pid as number, 'SIGKILL')
    await expectRemoteWork(first)
  }
)

it.each(COMPATIBLE)(
  'a new worker joins a coordinator of release $version, which serves both command lines',
  async ({ commit }) => {
    const [first, second] = [await machine('b', commit), await machine('b', commit)]
    second.install()
    await second.run(`join ${JSON.parse(await first.run('up --output json')).join.code}`)
    await first.run('node pause')
    await expectRemoteWork(first)
    // installed, but not restarted yet
    first.install()
    await rm(join(first.cwd, 'reversed'))
    await expectRemoteWork(first)
  }
)
