import { execFileSync, spawnSync } from 'node:child_process'
import { randomUUID } from 'node:crypto'
import { once } from 'node:events'
import { existsSync, mkdtempSync, readdirSync, readFileSync, rmSync, statfsSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterAll, afterEach, beforeAll, beforeEach, describe, expect, it, vi } from 'vitest'
import { DEFAULT_IMAGE_RULES } from '../../src/model/owner-rules.ts'
import { GAP_MARK } from '../../src/runtime/log-tail.ts'
import { SOAK } from '../support/full.ts'
import { HAS_ENGINE, openRig, type Rig, CONTAINER_SKIP_REASON } from './support/engine.ts'
import { busyboxLayer, makeImage, tar, type TestImage } from './support/image.ts'

const MIB = 1024 * 1024
const root = process.getuid?.() === 0
const FLOOD_MIB = SOAK ? 1024 : 128

describe.skipIf(CONTAINER_SKIP_REASON !== undefined).each(['cold', 'warm'])('hostile apps, %s', mode => {
  const isWarm = mode === 'warm'
  let rig: Rig
  let image: TestImage
  beforeAll(async () => {
    const plain = await openRig()
    rig = { ...plain, run: async (image, script, options) => await plain.run(image, script, { ...options, isWarm }) }
    image = makeImage([await busyboxLayer()])
  })
  afterAll(async () => {
    await rig.close()
  })

  const fails = async (
    script: string,
    code: string,
    message: RegExp,
    limits: Parameters<Rig['run']>[2] = {}
  ): Promise<void> => {
    const { outcome } = await rig.run(image, script, limits)
    expect(outcome).toMatchObject({ ok: false, failureClass: 'app', code })
    expect(outcome.ok ? '' : outcome.message).toMatch(message)
  }

  it('a fork bomb hits the limit on processes and the deadline', async () => {
    await fails('bomb() { bomb | bomb & }; bomb & exec sleep 60', 'TIMEOUT', /longer than 3 s/, {
      limits: { wallMs: 3000 }
    })
  })

  it('a memory bomb is OOM-killed', async () => {
    await fails('x=x; while true; do x="$x$x"; done', 'MEMORY_EXCEEDED', /more than 64 MiB of memory/)
  })

  it('an OOM kill inside a pipeline fails the task', async () => {
    // Older Podman does not report it, and the node needs time to notice.
    const script = '(x=x; while true; do x="$x$x"; done) | wc -l > /results/lines; sleep 1'
    await fails(script, 'MEMORY_EXCEEDED', /more than 64 MiB of memory/)
  })

  it('memory filled through /tmp and /dev/shm counts as well', async () => {
    const { outcome } = await rig.run(
      image,
      'dd if=/dev/zero of=/cache/user/a bs=1M count=31 2>/dev/null; dd if=/dev/zero of=/tmp/a bs=1M count=31 ' +
        '2>/dev/null; dd if=/dev/zero of=/dev/shm/a bs=1M 2>/dev/null; cat /tmp/a /dev/shm/a > /dev/null; exit 9'
    )
    // Older Podman reports an OOM kill only for the main process.
    const name = HAS_ENGINE ? (await rig.engine()).info.name : 'docker'
    expect(outcome).toMatchObject({
      ok: false,
      failureClass: 'app',
      code: name === 'docker' ? 'MEMORY_EXCEEDED' : (expect.stringMatching(/MEMORY_EXCEEDED|EXIT_NONZERO/) as string)
    })
  })

  it('a disk filler is stopped while it writes', async () => {
    await fails(
      'dd if=/dev/zero of=/results/big bs=1M count=4000',
      'OUTPUT_EXCEEDED',
      /8 MiB|than its whole output limit/
    )
    await fails(
      'i=0; while true; do dd if=/dev/zero of=/results/f$i bs=1M count=1 2>/dev/null; i=$((i+1)); done',
      'OUTPUT_EXCEEDED',
      /8 MiB/
    )
  })

  it('a file truncated at the size limit fails the task', async () => {
    const limits = { outputBytes: 32 * MIB }
    await fails('head -c 40000000 /dev/zero > /results/a; echo done', 'OUTPUT_EXCEEDED', /32 MiB/, { limits })
  })

  // Only root can see the open files of an engine's container.
  it.runIf(root || !HAS_ENGINE)('deleted open files count towards the output limit', async () => {
    await fails(
      'exec 3> /results/a; rm /results/a; dd if=/dev/zero bs=1M count=30 >&3 2> /dev/null; sleep 15',
      'OUTPUT_EXCEEDED',
      /8 MiB/
    )
  })

  // Takes a minute and does not depend on the engine.
  it('a million tiny files are stopped while they are made', async () => {
    await fails(
      'i=0; while true; do echo x > /results/$i || exit 5; i=$((i+1)); done',
      'OUTPUT_EXCEEDED',
      /100 result files|8 MiB/,
      { limits: { wallMs: 60_000, outputBytes: 64 * MIB } }
    )
  })

  it('more result files than allowed are refused', async () => {
    await fails('for i in $(seq 101); do echo x > /results/$i; done', 'OUTPUT_EXCEEDED', /100 result files/)
  })

  // Output beyond the cap is read at 6 MiB a second at most, so a GiB takes three minutes on an idle machine.
  it(`${FLOOD_MIB} MiB of output are capped and taken without harm`, async () => {
    const { outcome } = await rig.run(
      image,
      `yes "a line that is not short at all, so that it goes faster" | head -c ${FLOOD_MIB * MIB}; echo done >&2`,
      { limits: { wallMs: 900_000 } }
    )
    expect(outcome).toMatchObject({ ok: true, logs: { truncated: true, stderr: 'done\n' } })
    expect(outcome.logs.stdout.length).toBe(64 * 1024 + GAP_MARK.length)
  })

  it('an app that ignores SIGTERM is killed at the deadline', async () => {
    await fails('trap "" TERM INT HUP; while true; do sleep 1; done', 'TIMEOUT', /longer than 1 s/, {
      limits: { wallMs: 1000 }
    })
  })

  it.each([
    ['a symbolic link', 'ln -s /etc/passwd /results/link', /"link" is a symbolic link/],
    ['a symlink to a directory', 'ln -s / /results/all', /"all" is a symbolic link/],
    ['a pipe', 'mkfifo /results/pipe', /"pipe" is a pipe/],
    ['a name with a newline', 'echo x > "/results/a\nb"', /not allowed in a file name/],
    ['a name with a backslash', 'echo x > "/results/..\\\\evil"', /not allowed in a file name/],
    [
      'endless directories',
      'd=/results; for i in $(seq 600); do d=$d/d; mkdir $d; done; echo x > $d/f',
      /characters, 1024 are allowed/
    ]
  ])('rejects %s in the results', async (_, script, message) => {
    await fails(script, 'OUTPUT_INVALID', message)
  })

  it('directories nested beyond PATH_MAX are rejected and removed', async () => {
    await fails(
      'cd /results; for i in $(seq 600); do mkdir dddddddddddddddd && cd dddddddddddddddd || exit 0; done',
      'OUTPUT_INVALID',
      /nested too deeply/
    )
  })

  it.runIf(isWarm)('a directory that is swapped for a link while results are read leaks no file', async () => {
    const swap = 'while true; do mv d e; ln -s /etc d; rm d; mv e d; done 2>/dev/null &'
    for (let run = 0; run < 10; run++) {
      const { outcome, files } = await rig.run(image, `cd /results; mkdir d; echo own >d/passwd; ${swap}`)
      expect(outcome.ok || outcome.failureClass !== 'transport').toBe(true)
      expect([...files.values()].filter(text => text !== 'own\n')).toEqual([])
    }
  })

  it.skipIf(isWarm)('background processes are killed before results are read', async () => {
    const busy = 'for i in $(seq 60); do while true; do :; done > /dev/null 2>&1 & done; sleep 2; echo x > /results/x'
    // other test files run apps on this host at the same time
    const entrypoint = `${randomUUID()}.sh`
    const running: number[] = []
    const collect = (): Promise<void> => Promise.resolve(void running.push(shellsOf(entrypoint).length))
    const options = { entrypoint, bundle: { [entrypoint]: busy }, collect }
    for (let run = 0; run < 2; run++) {
      const ended = rig.run(image, busy, options)
      await vi.waitFor(() => expect(shellsOf(entrypoint).length).toBeGreaterThan(1), { timeout: 30_000 })
      expect((await ended).outcome.ok).toBe(true)
    }
    expect(running).toEqual([0, 0])
  })

  it('killing itself or init is an app failure', async () => {
    await fails('(kill -9 $$); exit 4', 'EXIT_NONZERO', /killed|exited/)
    await fails('kill -9 1; kill -15 1; sleep 1; exit 3', 'EXIT_NONZERO', /exited with code 3|143|killed/)
  })

  it('leave the host and the node healthy', async () => {
    const { outcome, files } = await rig.run(image, 'echo fine > /results/fine; ls /results | wc -l > /results/count')
    expect(outcome.ok).toBe(true)
    expect(files.get('fine')).toBe('fine\n')
    expect(await rig.left()).toBe(0)
    expect(readdirSync(join(rig.scratchDir, 'inputs'))).toEqual([])
    expect(rig.notes.filter(note => /could not be removed/.test(note))).toEqual([])
  })
})

/** PIDs of the shells on this host that run an app's script. */
function shellsOf(entrypoint: string): readonly string[] {
  return readdirSync('/proc').filter(pid => {
    try {
      return /^\d+$/.test(pid) && readFileSync(`/proc/${pid}/cmdline`, 'utf8').startsWith(`sh\0/app/${entrypoint}`)
    } catch {
      return false
    }
  })
}

describe.skipIf(CONTAINER_SKIP_REASON !== undefined)('hostile images', () => {
  let rig: Rig
  beforeAll(async () => {
    rig = await openRig({ rules: { ...DEFAULT_IMAGE_RULES, maxBytes: 16 * MIB } })
  })
  afterAll(async () => {
    await rig.close()
  })

  it('rejects a digest mismatch before it reaches the engine', async () => {
    const honest = makeImage([await busyboxLayer(), await tar([{ name: 'mark', content: 'never loaded before' }])])
    const other = makeImage([await tar([{ name: 'bin/evil', content: 'evil' }])])
    const [layer] = honest.image.layers
    const swapped = {
      ...honest,
      imagePart: async (part: { sha256: string; size: number }) =>
        await (part.sha256 === layer?.sha256 ? other.imagePart(other.image.layers[0] as never) : honest.imagePart(part))
    }
    const { outcome } = await rig.run(swapped, 'true')
    expect(outcome).toMatchObject({ ok: false, failureClass: 'transport', code: 'IMAGE_UNAVAILABLE' })
    expect(outcome.ok ? '' : outcome.message).toMatch(/does not match its digest|bytes/)
  })

  it('rejects a diff ID mismatch before it reaches the engine', async () => {
    const lying = makeImage([await busyboxLayer()], { diffIds: [`sha256:${'0'.repeat(64)}`] })
    const { outcome } = await rig.run(lying, 'true')
    expect(outcome).toMatchObject({ ok: false, code: 'IMAGE_UNAVAILABLE' })
    expect(outcome.ok ? '' : outcome.message).toMatch(/does not match its config/)
    const filters = JSON.stringify({ reference: [`localhost/nightshift/image:${lying.image.config.sha256}`] })
    if (HAS_ENGINE) expect(await (await rig.engine()).api.listImages({ filters })).toEqual([])
  })

  it('a stalled transfer blocks no other task', async () => {
    const [silent, honest] = [makeImage([await tar([{ name: 'x', content: 'x' }])]), makeImage([await busyboxLayer()])]
    const stop = new AbortController()
    const never = async (): Promise<never> => {
      await once(stop.signal, 'abort')
      throw new Error('it never came')
    }
    const waiting = Array.from({ length: 5 }, async () =>
      rig.executor.fetchImage(silent.image, 'silent', { imagePart: never, signal: stop.signal })
    )
    const { imagePart } = honest
    const release = await rig.executor.fetchImage(honest.image, 'honest', { imagePart, signal: stop.signal })
    expect((await rig.run({ ...honest, imagePart: never }, 'true')).outcome).toMatchObject({ ok: true })
    if (typeof release === 'function') release()
    stop.abort()
    for (const outcome of await Promise.all(waiting)) expect(outcome).toMatchObject({ ok: false, code: 'CANCELLED' })
  })

  it('rejects a decompression bomb before unpacking', async () => {
    const huge = makeImage([await tar([{ name: 'zeros', content: Buffer.alloc(20 * MIB) }])])
    expect(huge.image.layers[0]?.size).toBeLessThan(MIB)
    const { outcome } = await rig.run(huge, 'true')
    expect(outcome).toMatchObject({ ok: false, code: 'IMAGE_REFUSED' })
    expect(outcome.ok ? '' : outcome.message).toMatch(/unpacks to more than the 16 MiB/)
  })

  it('the allowlist matches IDs directly, and names only if the registry confirms them', async () => {
    const layer = await busyboxLayer()
    const fine = makeImage([layer], { reference: 'docker.io/library/fine:1' })
    const other = [layer, await tar([{ name: 'mark', content: 'another image' }])]
    const allow = ['library/*', `sha256:${fine.image.config.sha256}`]
    const strict = await openRig({
      rules: { ...DEFAULT_IMAGE_RULES, registries: [] },
      imageNames: () => ({ allow, deny: ['*/bad*'] })
    })
    try {
      expect((await strict.run(fine, 'true')).outcome.ok).toBe(true)
      for (const [reference, why] of [
        ['docker.io/team/bad-one:1', /deny list \(\*\/bad\*\)/],
        ['ghcr.io/team/good:1', /allowed images/],
        ['docker.io/library/fine:1', /does not ask docker.io/]
      ] as const) {
        const { outcome } = await strict.run(makeImage(other, { reference }), 'true')
        expect(outcome).toMatchObject({
          ok: false,
          code: 'IMAGE_REFUSED',
          message: expect.stringMatching(why) as string
        })
      }
    } finally {
      await strict.close()
    }
  })
})

describe.skipIf(CONTAINER_SKIP_REASON !== undefined || !root)('another user of the machine', () => {
  it('cannot read task input or results, even with their paths from ps', async () => {
    const rig = await openRig()
    const abort = new AbortController()
    const image = makeImage([await busyboxLayer()])
    const started = new Promise<void>(resolve => {
      void rig.run(image, 'echo secret > /results/x; echo started; sleep 60', {
        signal: abort.signal,
        onLog: () => {
          resolve()
        }
      })
    })
    try {
      await started
      // Validates the counter that other tests use to detect leaks.
      expect(await rig.left()).toBeGreaterThan(0)
      const arguments_ = execFileSync('ps', ['-eo', 'args', '-ww'], { encoding: 'utf8' }).split(/\s+/)
      const folders = arguments_.filter(text => /\/(results|inputs)\//.test(text) && existsSync(text))
      if (!HAS_ENGINE) expect(folders.length).toBeGreaterThan(1)
      for (const folder of folders) {
        // Many service accounts are in nogroup.
        const look = ['--reuid', '1', '--regid', '65534', '--clear-groups', 'ls', folder]
        expect(spawnSync('setpriv', look, { encoding: 'utf8' }).stderr).toContain('Permission denied')
      }
    } finally {
      abort.abort()
      await rig.close()
    }
  })
})

describe.skipIf(CONTAINER_SKIP_REASON !== undefined || !root)('a full disk', () => {
  let dir: string
  let rig: Rig
  beforeEach(async () => {
    dir = mkdtempSync(join(tmpdir(), 'nightshift-full-'))
    // Larger than the node's disk reserve.
    execFileSync('truncate', ['-s', '400M', `${dir}/disk.img`])
    execFileSync('mkfs.ext4', ['-q', '-F', '-m', '0', `${dir}/disk.img`])
    execFileSync('mkdir', [`${dir}/disk`])
    execFileSync('mount', ['-o', 'loop', `${dir}/disk.img`, `${dir}/disk`])
    rig = await openRig({ scratchDir: join(dir, 'disk') })
  })
  afterEach(async () => {
    await rig.executor.close()
    execFileSync('umount', [`${dir}/disk`])
    rmSync(dir, { recursive: true, force: true })
  })

  it('is a node failure', async () => {
    const image = makeImage([await busyboxLayer()])
    const { outcome } = await rig.run(image, 'dd if=/dev/zero of=/results/a bs=1M count=500 || exit 7', {
      limits: { outputBytes: 512 * MIB }
    })
    expect(outcome).toMatchObject({ ok: false, failureClass: 'node', code: 'DISK_FULL' })
  })

  // An engine stores images elsewhere.
  // Unpacking this much can take minutes on a busy machine.
  it.runIf(!HAS_ENGINE)('cannot be caused by an image decompression bomb', async () => {
    const image = makeImage([await busyboxLayer(), await tar([{ name: 'zeros', content: Buffer.alloc(250 * MIB) }])])
    const { outcome } = await rig.run(image, 'true')
    expect(outcome).toMatchObject({ ok: false, failureClass: 'node', code: 'DISK_FULL' })
    expect(statfsSync(rig.scratchDir).bavail * statfsSync(rig.scratchDir).bsize).toBeGreaterThan(256 * MIB)
  })
})
