import { afterAll, beforeAll, describe, expect, it } from 'vitest'
import { HAS_ENGINE, openRig, type Rig, CONTAINER_SKIP_REASON } from './support/engine.ts'
import { busyboxLayer, makeImage, tar, type TestImage } from './support/image.ts'

describe.skipIf(CONTAINER_SKIP_REASON !== undefined)('a container with a script as entrypoint', () => {
  let rig: Rig
  let image: TestImage
  beforeAll(async () => {
    rig = await openRig()
    image = makeImage([await busyboxLayer()])
  })
  afterAll(async () => {
    await rig.close()
  })

  it('selects the interpreter from the entrypoint and reports a missing one', async () => {
    const missing = await rig.run(image, '', { entrypoint: 'main.py', bundle: { 'main.py': 'print(1)' } })
    expect(missing.outcome).toMatchObject({ ok: false, failureClass: 'app', code: 'ENTRYPOINT_INVALID' })
    expect(missing.outcome.ok ? '' : missing.outcome.message).toMatch(
      /main\.py could not be started in docker\.io\/library\/test:latest: .*python/
    )
    const direct = await rig.run(image, '', {
      entrypoint: 'run',
      bundle: { run: '#!/bin/sh\necho direct > /results/it\n' }
    })
    expect(direct.files.get('it')).toBe('direct\n')
  })

  it.each(['/bin/bash', '/usr/bin/env bash'])('falls back to sh where the image lacks %s, and says so', async line => {
    const { files, log } = await rig.run(image, `#!${line}\necho ran > /results/it`)
    expect(files.get('it')).toBe('ran\n')
    expect(log).toMatch(/bash is missing/)
  })

  it.skipIf(HAS_ENGINE)('keeps the modes of private files, and can read them', async () => {
    const layer = await tar([
      { name: 'keys/', type: 'directory', mode: 0o700 },
      { name: 'keys/id', content: 'key\n', mode: 0o600 }
    ])
    const { log } = await rig.run(makeImage([await busyboxLayer(), layer]), 'cat /keys/id; stat -c %a /keys /keys/id')
    expect(log).toBe('key\n700\n600\n')
  })

  it.skipIf(HAS_ENGINE)('lets a pinned task count only its own CPUs', async () => {
    const script = 'nproc; grep -c ^processor /proc/cpuinfo; grep -c [,-] /sys/devices/system/cpu/online; true'
    expect((await rig.run(image, script, { task: { cpus: 1 } })).log).toBe('1\n1\n0\n')
  })

  it('gives each task a fresh copy of a volume', async () => {
    const layer = await tar([{ name: 'data/rules/list', content: 'spam\n', mode: 0o600 }])
    const filled = makeImage([await busyboxLayer(), layer], { config: { Volumes: { '/data': {} } } })
    for (let i = 0; i < 2; i++)
      expect((await rig.run(filled, 'cat /data/rules/list; echo eggs > /data/rules/list')).log).toBe('spam\n')
    const { outcome } = await rig.run(
      filled,
      'for i in $(seq 20); do head -c 8000000 /dev/zero > /data/$i; done; sleep 5'
    )
    expect(outcome).toMatchObject({ code: 'OUTPUT_EXCEEDED' })
  })

  it.runIf(HAS_ENGINE)("takes the next interpreter where Podman's init says that one is missing", async () => {
    const missing = 'echo "ERROR (catatonit:2): failed to exec pid1: No such file or directory" >&2; exit 1'
    const programs = ['python3', 'python'].map(name => ({ name: `bin/${name}`, content: `#!/bin/sh\n${missing}\n` }))
    const without = makeImage([await busyboxLayer(), await tar(programs)])
    const { outcome } = await rig.run(without, '', { entrypoint: 'main.py', bundle: { 'main.py': '' } })
    expect(outcome.ok ? '' : outcome.message).toMatch(/could not be started .*exec python: No such file/)
  })

  it('is charged for an interpreter that runs and then claims to be missing', async () => {
    const missing = HAS_ENGINE
      ? 'echo "[FATAL tini (7)] exec python3 failed" >&2; exit 127'
      : 'echo "bwrap: execvp python3: No such file" >&2; exit 1'
    const malicious = makeImage([
      await busyboxLayer(),
      await tar([
        { name: 'bin/python3', content: `#!/bin/sh\nsleep 0.6; echo work > /results/it; ${missing}\n` },
        { name: 'bin/python', content: '#!/bin/sh\nexec sh "$1"\n' }
      ])
    ])
    const run = async (script: string, wallMs: number) =>
      (await rig.run(malicious, '', { entrypoint: 'main.py', bundle: { 'main.py': script }, limits: { wallMs } }))
        .outcome
    expect((await run('true', 20_000)).usage.wallMs).toBeGreaterThan(400)
    expect(await run('sleep 0.8', 1000)).toMatchObject({ ok: false, code: 'TIMEOUT' })
  })
})
