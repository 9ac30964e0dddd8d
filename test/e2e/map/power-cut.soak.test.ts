// The user's home is an ext4 image. A copy of the image has what had reached the disk, and none of the page cache.
import { execFileSync } from 'node:child_process'
import { existsSync, readdirSync, readFileSync, writeFileSync } from 'node:fs'
import { setTimeout as delay } from 'node:timers/promises'
import * as fc from 'fast-check'
import { afterAll, beforeAll, describe, expect, it, vi } from 'vitest'
import { UserMachines } from '../../support/user-machines.ts'
import { TEST_SEED } from '../../support/full.ts'

const NAMES = Array.from({ length: 16 }, (_, i) => String(10 + i))

interface Scenario {
  readonly name: string
  readonly options?: string
  readonly line: string
  /** the file in which a command's result shows, and its content */
  readonly result: (name: string) => readonly [file: string, content: string]
}

const edited: Scenario['result'] = name => [`${name}.txt`, `X${name}\n`]
const SCENARIOS: readonly Scenario[] = [
  { name: 'new files', line: '[ -e {.}.out ] || cat {} >{.}.out', result: name => [`${name}.out`, `${name}\n`] },
  {
    name: 'large files in new directories',
    line: 'mkdir {.} && yes {.} | head -40000 >{.}/out',
    result: name => [`${name}/out`, `${name}\n`.repeat(40_000)]
  },
  { name: 'edits and a log', options: '--overwrite', line: 'sed -i 1s/^/X/ {}; echo {.} >>log', result: edited },
  { name: 'edits with backups', line: 'ls -A | grep old; sed -i 1s/^/X/ {}', result: edited },
  { name: 'edits in place', options: '--in-place', line: 'sed -i 1s/^/X/ {}', result: edited }
]

/** Each scenario is cut twice while it runs, and once when it has reported its end. */
const cuts = SCENARIOS.map(async (scenario, i) => {
  const points = fc.record({ after: fc.integer({ min: 1, max: 12 }), laterMs: fc.nat(100) })
  const seeded = await fc.sample(fc.noBias(points), { seed: TEST_SEED + i, numRuns: 2 })
  return [...seeded, { after: NAMES.length, laterMs: 0 }].map(point => ({ ...scenario, ...point }))
})
const CUTS = (await Promise.all(cuts)).flat()

describe.runIf(process.getuid?.() === 0 && existsSync('/dev/loop-control'))('after a power cut', () => {
  let machines: UserMachines
  let runs = 0
  const asRoot = (script: string): void => void execFileSync('bash', ['-ec', script], { cwd: machines.path('..') })
  // The timer of the file system's journal must not write while the image is copied.
  const MOUNT = 'mount -o loop,commit=600,noinit_itable disk laptop'

  beforeAll(async () => {
    machines = await UserMachines.make({ installation: process.env['NIGHTSHIFT_TEST_INSTALLATION'] })
    asRoot(`mkfs.ext4 -q -J size=8 -N 20000 -E root_owner=$(stat -c %u:%g laptop) disk 16G; ${MOUNT}`)
    await machines.up()
  })
  afterAll(async () => {
    await machines.kill()
    asRoot('umount -l laptop')
    await machines.close()
  })

  async function cutPower(): Promise<void> {
    const pids = `$(ip netns pids ${machines.internet.of('laptop')})`
    asRoot(`kill -STOP ${pids} 2>&- || true; while [ "${pids}" ]; do kill -KILL ${pids} 2>&- || true; done`)
    // As that timer would, this commits all names, but not the content of other files.
    writeFileSync(machines.path(`tick-${runs}`), '', { flush: true })
    asRoot(`cp --sparse=always disk copy; umount -l laptop; mv copy disk; ${MOUNT}`)
    await machines.up()
  }

  async function newProject(): Promise<{ cwd: string; read: (file: string) => string | undefined }> {
    const cwd = `run-${++runs}`
    await machines.output(`for n in ${NAMES.join(' ')}; do echo $n >$n.txt; done; sync -f .`, { cwd })
    const read = (file: string) =>
      existsSync(machines.path(cwd, file)) ? readFileSync(machines.path(cwd, file), 'utf8') : undefined
    return { cwd, read }
  }

  it.each(CUTS)('$name are whole and made once: cut $laterMs ms after $after', async cut => {
    const { options = '', line, result, after, laterMs } = cut
    const { cwd, read } = await newProject()
    const isDone = (name: string): boolean => read(result(name)[0]) === result(name)[1]
    const start = `nightshift map --detach -j2 ${options} 'sleep .2; ${line}; echo {.}' ::: *.txt`
    const attach = `nightshift job attach ${await machines.output(start, { cwd })}`
    if (after === NAMES.length) await machines.output(attach)
    await vi.waitUntil(() => NAMES.filter(isDone).length >= after, { timeout: 60_000, interval: 5 })
    await delay(laterMs)
    await cutPower()

    const { code, stdout, stderr } = await machines.run(attach)
    const reported = stdout.split('\n').slice(0, -1)
    const inDoubt = NAMES.filter(name => !reported.includes(name))
    expect(reported.filter(isDone), stderr).toEqual(NAMES.filter(name => !inDoubt.includes(name)))
    expect(code, stderr).toBe(inDoubt.length === 0 ? 0 : 3)
    if (options === '--in-place' && after < NAMES.length) {
      for (const name of inDoubt) expect([`${name}\n`, `X${name}\n`]).toContain(read(`${name}.txt`))
      return
    }
    expect(inDoubt, stderr).toEqual([])
    const backups = readdirSync(machines.path(cwd)).filter(name => /^\.|\.old/.test(name))
    const kept = line.includes('old') ? NAMES.map(name => [`${name}.txt.old`, `${name}\n`]) : []
    expect(backups.map(name => [name, read(name)])).toEqual(kept)
    if (line.includes('log')) expect(read('log')).toBe(stdout)
  })

  it('what map and job get have printed and saved is there', async () => {
    const { cwd, read } = await newProject()
    const script = `nightshift map 'tee {.}.out <{}' ::: *.txt >printed
      nightshift job get --out copy $(nightshift job list --output json | grep -o 'j-[a-z2-7]*' | head -1)`
    await machines.output(script, { cwd })
    const files = ['printed', ...(await machines.output('find *.out copy -type f', { cwd })).trim().split('\n')]
    const before = files.map(file => [file, read(file)])
    await cutPower()
    expect(files.length).toBeGreaterThan(2 * NAMES.length)
    expect(files.map(file => [file, read(file)])).toEqual(before)
  })
})
