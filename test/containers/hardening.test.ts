import { randomUUID } from 'node:crypto'
import { once } from 'node:events'
import { existsSync, statSync } from 'node:fs'
import { readdir } from 'node:fs/promises'
import http from 'node:http'
import type { AddressInfo } from 'node:net'
import { join } from 'node:path'
import { Readable } from 'node:stream'
import { text } from 'node:stream/consumers'
import { afterAll, beforeAll, describe, expect, it, onTestFinished, vi } from 'vitest'
import { INIT_FD_PROBE } from '../runtime/support/tasks.ts'
import { argumentsWith } from '../support/arguments.ts'
import { HAS_ENGINE, openRig, type Rig, CONTAINER_SKIP_REASON } from './support/engine.ts'
import { archiveOf, busyboxLayer, layoutOf, makeImage, tar, type TestImage } from './support/image.ts'

describe.skipIf(CONTAINER_SKIP_REASON !== undefined)('a container, seen from inside', () => {
  let rig: Rig
  let image: TestImage
  beforeAll(async () => {
    rig = await openRig()
    image = makeImage([await busyboxLayer({ setuid: true })])
  })
  afterAll(async () => {
    await rig.close()
  })

  it.runIf(HAS_ENGINE)('keeps its environment out of request URLs, which engines log', async () => {
    const request = vi.spyOn(http, 'request')
    onTestFinished(() => request.mockRestore())
    const { log } = await rig.run(image, 'echo $KEY', { task: { env: { KEY: 'secret' } } })
    expect(log).toBe('secret\n')
    const paths = request.mock.calls.map(([options]) => (options as http.RequestOptions).path).join()
    expect(paths).toContain('/containers/create')
    expect(paths).not.toContain('secret')
  })

  it('gets the contract directories, variables and working directory', async () => {
    const { outcome, files } = await rig.run(
      image,
      'set -e\ncat "$TASK_DIR/data.bin" > "$TASK_RESULTS_DIR/copy"\n' +
        'pwd > $TASK_RESULTS_DIR/pwd\nmkdir $TASK_RESULTS_DIR/deep\n' +
        'env > $TASK_RESULTS_DIR/deep/env\necho x > $USER_CACHE_DIR/kept\nls -d $SHARED_CACHE_DIR'
    )
    expect(outcome).toMatchObject({ ok: true })
    expect(files.get('copy')).toBe('input')
    expect(files.get('pwd')).toBe('/app\n')
    expect(files.get('deep/env')).toMatch(/^APP_PARAMS=\{\}$/m)
    expect(files.get('deep/env')).toMatch(/^TASK_DIR=\/task$/m)
    for (const quiet of [
      'TZ=UTC',
      'LANG=C.UTF-8',
      'SOURCE_DATE_EPOCH=315532800',
      'PYTHONHASHSEED=0',
      'HOSTNAME=nightshift',
      'OMP_NUM_THREADS=1',
      'GOMAXPROCS=1'
    ])
      expect(files.get('deep/env')?.split('\n')).toContain(quiet)
    expect(outcome.usage.wallMs).toBeGreaterThan(0)
    expect(outcome.usage.outputBytes).toBeGreaterThan(10)
  })

  it.skipIf(!existsSync('/sys/fs/cgroup/memory') || process.getuid?.() !== 0)(
    'has a socket memory limit, which cgroup v1 accounts separately',
    async () => {
      const { log } = await rig.run(image, 'cat /sys/fs/cgroup/memory/memory.kmem.tcp.limit_in_bytes', {
        limits: { memoryMiB: 64 }
      })
      expect(Number(log)).toBe(64 * 1024 * 1024)
      expect(rig.executor.exposure).toBeUndefined()
    }
  )

  it('has a minimal memlock limit, as image pages are charged to other cgroups', async () => {
    expect((await rig.run(image, 'ulimit -H -l')).log).toBe('64\n')
  })

  it('gets a thread count matching its cores, and read-only extra inputs', async () => {
    const { outcome, log } = await rig.run(
      image,
      'echo $OMP_NUM_THREADS; cat "$RESULT_DIR/deep/a"; ls "$EMPTY_DIR" | wc -l; ' +
        'echo x 2>/dev/null > "$RESULT_DIR/deep/a" || echo read-only',
      {
        container: { cores: 2.5 },
        task: { extraInputs: { RESULT_DIR: [{ path: 'deep/a', size: 2, content: Buffer.from('A\n') }], EMPTY_DIR: [] } }
      }
    )
    expect(outcome.ok).toBe(true)
    expect(log).toBe('2\nA\n0\nread-only\n')
  })

  it('has no environment values in any process arguments', async () => {
    const shown: string[] = []
    const { log } = await rig.run(image, 'echo "$TOKEN"; sleep 0.1', {
      task: { env: { TOKEN: 'tiger-5Rk1' } },
      onLog: () => shown.push(...argumentsWith('tiger-5Rk1'))
    })
    expect(log).toBe('tiger-5Rk1\n')
    expect(shown).toEqual([])
  })

  it.skipIf(HAS_ENGINE)('is OOM-killed before its node', async () => {
    const { log } = await rig.run(
      image,
      'for i in self 1; do echo 0 2> /dev/null > /proc/$i/oom_score_adj; cat /proc/$i/oom_score_adj; done'
    )
    expect(log).toBe('500\n500\n')
  })

  it('is not root, has no capabilities and cannot gain privileges', async () => {
    const { outcome, log } = await rig.run(
      image,
      'id -u; grep -E "^(CapEff|CapPrm|CapBnd|NoNewPrivs|Seccomp):" /proc/self/status; ' +
        '/suid/busybox id -u; cat /etc/shadow 2> /dev/null'
    )
    expect(outcome).toMatchObject({ ok: false, code: 'EXIT_NONZERO' })
    const [uid, ...rest] = log.split('\n')
    expect(Number(uid)).toBeGreaterThan(0)
    expect(rest.join('\n')).toMatch(/CapPrm:\s+0{16}\n/)
    expect(rest.join('\n')).toMatch(/CapEff:\s+0{16}\n/)
    expect(rest.join('\n')).toMatch(/CapBnd:\s+0{16}\n/)
    expect(rest.join('\n')).toMatch(/NoNewPrivs:\s+1\n/)
    expect(rest.join('\n')).toMatch(/Seccomp:\s+2\n/)
    expect(log).toContain(`\n${uid ?? ''}\n`)
    expect(log).not.toContain('secret of the image')
  })

  it('cannot issue filesystem ioctls on its results directory', async () => {
    const { log } = await rig.run(image, 'fsfreeze --unfreeze /results')
    expect(log).toMatch(/not supported/)
  })

  it('can write only to its results directory and tmpfs', async () => {
    const { outcome, log } = await rig.run(
      image,
      'for d in / /app /task /etc /bin /dev /sys /proc /sys/fs/cgroup /cache/shared; ' +
        'do (echo x > $d/probe) 2>/dev/null && echo "WROTE $d"; done; ' +
        'for d in /tmp /results /cache/user /dev/shm; do echo x > $d/probe || echo "CANNOT $d"; ' +
        'done; rm /results/probe; rm /app/main.sh 2>/dev/null && echo REMOVED; true'
    )
    expect(outcome.ok).toBe(true)
    expect(log).toBe('')
  })

  it('has limits on memory without swap, processes, open files and temporary space', async () => {
    const script =
      'cat /sys/fs/cgroup/memory/memory.limit_in_bytes /sys/fs/cgroup/memory.max 2>/dev/null; ' +
      'cat /sys/fs/cgroup/memory/memory.memsw.limit_in_bytes /sys/fs/cgroup/memory.swap.max 2>/dev/null; ' +
      'cat /sys/fs/cgroup/pids/pids.max /sys/fs/cgroup/pids.max 2>/dev/null; ' +
      'ulimit -n; ulimit -H -c; cat /proc/1/oom_score_adj'
    const { log } = await rig.run(image, script)
    const [memory, swap, pids, files, core, adj] = log.trim().split('\n')
    expect(memory).toBe(String(64 * 1024 * 1024))
    expect([String(64 * 1024 * 1024), '0']).toContain(swap)
    expect(pids).toBe('256')
    expect(files).toBe('4096')
    expect(core).toBe('0')
    expect(Number(adj)).toBeGreaterThanOrEqual(500)
  })

  it('follows changes to the CPU quota', async () => {
    let lent = 1
    const { log } = await rig.run(
      image,
      'most() { cat /sys/fs/cgroup/cpu/cpu.cfs_quota_us /sys/fs/cgroup/cpu.max 2>/dev/null; }; ' +
        'before=$(most); echo "$before"; while [ "$(most)" = "$before" ]; do sleep 0.05; done; most',
      {
        cores: () => lent,
        onLog: () => {
          lent = 0.5
        }
      }
    )
    expect(log.match(/^\d+/gm)).toEqual(['100000', '50000'])
  })

  it('reports CPU time while running, as long system calls evade cgroup throttling', async () => {
    const enough = new AbortController()
    let toldMs = 0
    const onCpu = (ms: number): void => {
      if ((toldMs += ms) > 200) enough.abort()
    }
    const { outcome } = await rig.run(image, 'cat /dev/urandom > /dev/null', { signal: enough.signal, onCpu })
    expect(outcome).toMatchObject({ code: 'CANCELLED' })
    expect(toldMs).toBeLessThan(2 * outcome.usage.cpuMs)
  })

  it.runIf(HAS_ENGINE)('keeps its other limits when its CPU quota drops after creation', async () => {
    let asked = 0
    const { log } = await rig.run(
      image,
      'cd /sys/fs/cgroup; until cat cpu/cpu.cfs_quota_us cpu.max 2>/dev/null | grep -q ^50000; do sleep 0.05; done; ' +
        'cat memory/memory.limit_in_bytes memory.max pids/pids.max pids.max 2>/dev/null',
      // The owner returns while the task waits for a slot.
      { cores: () => (asked++ === 0 ? 1 : 0.5) }
    )
    expect(log).toBe(`${64 * 1024 * 1024}\n256\n`)
  })

  it('has only its own loopback, no route, and no engine socket', async () => {
    const server = http.createServer().listen(0, '127.0.0.1')
    onTestFinished(() => void server.close())
    await once(server, 'listening')
    const { port } = server.address() as AddressInfo
    const { log } = await rig.run(
      image,
      'grep : /proc/net/dev | cut -d: -f1 | tr -d " "; ' +
        'ls /var/run/docker.sock /run/docker.sock 2>&1 | grep -v "No such"; ' +
        `grep -v ^Iface /proc/net/route; nc -w 2 127.0.0.1 ${port} 2>&1 </dev/null; true`
    )
    expect(log).toMatch(/^lo\nnc: .*refused\n$/)
  })

  it('reads nothing of the host through /proc and /sys, and changes nothing there', async () => {
    const { log } = await rig.run(
      image,
      'cat /proc/kcore 2>/dev/null | head -c 1 | wc -c; true > /proc/sysrq-trigger; ' +
        'true > /proc/sys/kernel/panic; head -c 10 /dev/mem; ls /sys/firmware | wc -l; cat /proc/keys; hostname'
    )
    expect(log).toMatch(/^0\n/m)
    expect(log).toMatch(/sysrq-trigger: (Read-only|Permission|nonexistent)/)
    expect(log).toMatch(/panic: (Read-only|Permission)/)
    expect(log).toMatch(/^nightshift$/m)
    expect(log).not.toMatch(/[0-9a-f]{8} I--/)
  })

  it.runIf(existsSync('/proc/keys'))('cannot list kernel keyrings', async () => {
    expect((await rig.run(image, 'test -c /proc/keys && echo covered')).log).toBe('covered\n')
  })

  it.skipIf(HAS_ENGINE)('cannot watch the host /dev/tty for keystrokes', async () => {
    const { dev, ino } = statSync('/dev/tty')
    const { log } = await rig.run(image, 'stat -c %d:%i /dev/tty')
    expect(log).toMatch(/^\d+:\d+\n$/)
    expect(log).not.toBe(`${dev}:${ino}\n`)
  })

  it('cannot choose its OCI runtime', async () => {
    const { outcome } = await rig.run(image, 'true', { container: { runtime: 'runc' } })
    expect(outcome).toMatchObject({ ok: false, code: 'SANDBOX_UNAVAILABLE' })
  })

  it('cannot mount, make devices, trace, or make namespaces in which it could', async () => {
    const { outcome, log } = await rig.run(
      image,
      'unshare -U -r echo ESCAPED 2>&1; mount -t tmpfs x /tmp 2>&1; mknod /tmp/sda b 8 0 2>&1; ' +
        'mount -t proc p /tmp 2>&1; cat /proc/1/mem 2>&1 | head -c 10; cat /proc/1/environ > /dev/null; true'
    )
    expect(outcome.ok).toBe(true)
    expect(log.match(/mount: .*(denied|permitted)/g)?.length).toBe(2)
    expect(log).toMatch(/mknod: .*(permitted|denied)/)
    expect(log).toMatch(/unshare: .*permitted/)
    expect(log).not.toContain('ESCAPED')
  })

  it.skipIf(HAS_ENGINE)('cannot open the descriptors of PID 1, which initially refer to the host', async () => {
    expect((await rig.run(image, INIT_FD_PROBE)).log).toBe('bwrap\n')
  })

  it('ignores the entrypoint, user, volumes, health check and labels of its image', async () => {
    const overriding = makeImage([await busyboxLayer()], {
      config: {
        Entrypoint: ['/bin/echo', 'hijacked'],
        User: 'root',
        Volumes: { '/data/': {} },
        Healthcheck: { Test: ['CMD', '/bin/touch', '/results/health'], Interval: 1e9 },
        Labels: { 'nightshift.node': 'other' },
        WorkingDir: '/etc'
      }
    })
    const { outcome, log, files } = await rig.run(
      overriding,
      'id -u; pwd; dd if=/dev/zero of=/data/big bs=1M count=64 2>/dev/null && echo "FILLED"; sleep 1.5'
    )
    expect(outcome.ok).toBe(true)
    expect(log).not.toContain('hijacked')
    expect(log).toMatch(/^[1-9]\d*\n\/etc\n$/)
    expect([...files]).toEqual([])
    if (HAS_ENGINE) expect((await (await rig.engine()).api.listVolumes()).Volumes ?? []).toEqual([])
  })

  it.each([true, false])('gets no device nodes or FIFOs from its image (gzip: %s)', async gzip => {
    const layer = await tar([
      { name: 'odd/zero', type: 'character-device', device: [1, 5] },
      { name: 'odd/disk', type: 'block-device', device: [7, 200] },
      { name: 'odd/pipe', type: 'fifo' },
      { name: 'odd/file', content: `${gzip}\n`.padStart(200_000) }
    ])
    const odd = makeImage([await busyboxLayer(), layer], { gzip })
    const { log } = await rig.run(odd, 'find /odd ! -type f ! -type d; tr -d " " < /odd/file')
    expect(log).toBe(`${gzip}\n`)
  })

  it('ignores passwd, group and mount point symlinks in its image', async () => {
    const layer = await tar([
      { name: 'etc/passwd', content: 'chosen:x:0:0::/:/bin/sh\n' },
      { name: 'etc/group', type: 'symlink', linkname: 'passwd' },
      { name: 'elsewhere/', type: 'directory' },
      { name: 'results', type: 'symlink', linkname: 'elsewhere' }
    ])
    const script = 'cat /etc/passwd /etc/group | grep -c chosen; stat -c %F /results'
    expect((await rig.run(makeImage([await busyboxLayer(), layer]), script)).log).toBe('0\ndirectory\n')
  })

  // A non-root node could not remove what the engine creates there, and would stop running containers.
  it.each([
    ['a volume', [], '/results/a/b'],
    ['a symlink to a volume', ['v'], '/v/c'],
    ['symlinks at Podman mount points', ['run', 'var', 'etc/hosts', 'etc/hostname', 'extra/INDEX'], '/data'],
    ['symlinks in those directories', ['run/.containerenv', 'run/podman-init', 'var/tmp'], '/data'],
    ['a volume that is the root', [], '//'],
    ['a volume that hides a directory', ['run'], '/.wh.run']
  ])('gets no engine-created files in its results through %s', async (_, links, volume) => {
    const layer = await tar(links.map((name, i) => ({ name, type: 'symlink', linkname: `/results/${i}/a/b` })))
    const crafted = makeImage([await busyboxLayer(), layer], { config: { Volumes: { [volume]: {} } } })
    const task = { extraInputs: { INDEX: [] } }
    expect((await rig.run(crafted, 'find /results', { task })).log).toBe('/results\n')
  })

  it.skipIf(!HAS_ENGINE)('does not see /etc/hosts entries of the host', async () => {
    expect((await rig.run(image, 'grep -v localhost /etc/hosts; true')).log).toBe('')
  })

  it('does not see the default secret mounts of the engine', async () => {
    expect((await rig.run(image, 'cat /run/secrets/* 2> /dev/null; true')).log).toBe('')
  })

  it('gets no writable cgroups by naming its entrypoint systemd', async () => {
    const bundle = { systemd: '#!/bin/sh\ngrep "cgroup2* rw" /proc/mounts\n' }
    expect((await rig.run(image, '', { entrypoint: 'systemd', bundle })).log).toBe('')
  })

  const names = async (of: TestImage): Promise<readonly string[]> =>
    (await rig.run(of, 'env | cut -d= -f1')).log.split('\n').sort()

  it('has the variables of its image, and none of its engine', async () => {
    const asking = makeImage([await busyboxLayer()], { config: { Env: ['PATH=/bin', 'MINE=a=b', '*'] } })
    expect(await names(asking)).toEqual([...(await names(image)), 'MINE'].sort())
  })

  it.runIf(HAS_ENGINE)('inherits no engine variables through an image that the owner loaded', async () => {
    const asking = makeImage([await busyboxLayer()], { config: { Env: ['PATH=/bin', '*'] } })
    const [{ api }, name] = [await rig.engine(), `localhost/${randomUUID()}:1`]
    await text(await api.loadImage(Readable.from([await archiveOf(asking, name)])))
    onTestFinished(async () => {
      await api.getImage(name).remove()
    })
    expect(await names(asking)).toEqual(await names(image))
  })

  it.runIf(HAS_ENGINE)('is refused if an image that the owner pulled has runtime annotations', async test => {
    const [{ api, info }, name] = [await rig.engine(), `localhost/${randomUUID()}:1`]
    if (info.name !== 'podman' || Number.parseInt(info.version) >= 5) test.skip()
    const pulled = makeImage([await busyboxLayer()], { config: { Env: ['PATH=/bin', `NAME=${name}`] } })
    const runWith = async (annotations: Record<string, string>): Promise<unknown> => {
      await text(await api.loadImage(Readable.from([await layoutOf(pulled, name, annotations)])))
      return (await rig.run(pulled, 'true')).outcome
    }
    onTestFinished(async () => {
      await api.getImage(name).remove()
    })
    expect(await runWith({ 'org.opencontainers.image.version': '1' })).toMatchObject({ ok: true })
    // An allow-all seccomp filter, on an image that the node has already cached.
    expect(await runWith({ 'run.oci.seccomp_bpf_data': 'BgAAAAAA/38=' })).toMatchObject({ code: 'IMAGE_REFUSED' })
  })

  it('streams stdout and stderr separately, even when opened by path', async () => {
    let seen: () => void = () => undefined
    const first = new Promise<void>(resolve => {
      seen = resolve
    })
    const streams: string[] = []
    const abort = new AbortController()
    const running = rig.run(image, 'echo out > /dev/stdout; echo err > /dev/stderr; sleep 30', {
      signal: abort.signal,
      onLog: (stream, text) => {
        streams.push(`${stream}:${text}`)
        if (streams.length === 2) seen()
      }
    })
    await Promise.race([first, running])
    abort.abort()
    const { outcome } = await running
    expect(outcome).toMatchObject({ ok: false, code: 'CANCELLED', logs: { stdout: 'out\n', stderr: 'err\n' } })
    expect(streams.sort()).toEqual(['stderr:err\n', 'stdout:out\n'])
  })

  it.runIf(HAS_ENGINE).each([
    ['an untrusted image, flattened', false, 1],
    ['a trusted image, in its original layers', true, 4]
  ])('sees the files of %s', async (_, isTrusted, layerCount) => {
    const directory = { name: 'd/', type: 'directory' } as const
    const layered = makeImage([
      await busyboxLayer(),
      await tar([directory, ...['gone', 'kept', 'né w'].map(name => ({ name: `d/${name}`, content: 'old' }))]),
      await tar([
        directory,
        { name: 'd/.wh.gone', content: '' },
        { name: 'd/né w', content: 'new' },
        { name: 'd/same', type: 'link', linkname: 'd/né w' },
        { name: randomUUID(), content: '' }
      ])
    ])
    const io = { imagePart: layered.imagePart, signal: new AbortController().signal }
    expect(await rig.executor.fetchImage(layered.image, 'c', io, 'c', isTrusted)).toBeTypeOf('function')
    const { log } = await rig.run(layered, "cd /d; grep '' *; stat -c '%h %a %Y' same")
    expect(log).toBe('kept:old\nné w:new\nsame:new\n2 755 0\n')
    const { api } = await rig.engine()
    const { RootFS } = await api.getImage(`localhost/nightshift/image:${layered.image.config.sha256}`).inspect()
    expect(RootFS.Layers).toHaveLength(layerCount)
  })

  it('leaves nothing behind', async () => {
    expect(await rig.left()).toBe(0)
    expect(await readdir(join(rig.scratchDir, 'inputs'))).toEqual([])
  })
})
