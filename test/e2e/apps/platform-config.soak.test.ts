import { type ChildProcess, spawn } from 'node:child_process'
import { chmod, copyFile, mkdir, mkdtemp, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { afterAll, beforeAll, describe, expect, it } from 'vitest'
import { ManifestSchema } from '../../../src/model/block.ts'
import { makeImage } from '../../containers/support/image.ts'
import { NO_PYTHON, PYTHON_ARCHIVE, pythonLayer } from '../../containers/support/python.ts'
import { NO_REGISTRY, Registry } from '../../containers/support/registry.ts'
import { until } from '../../support/command.ts'
import { whyNoNetworks } from '../../support/netns.ts'
import { HAS_PODMAN, Podman } from '../../support/podman.ts'
import { UserMachines } from '../../support/user-machines.ts'
import { compileWat } from '../../support/wasm.ts'

// Runs a job for each setting of platform_config on each runtime that docs/apps.md names for it.

const CONTAINERS = ['bubblewrap', 'podman'] as const
const NATIVE = ['host', ...CONTAINERS] as const
const ALL = ['wasm', 'python-wasm', ...NATIVE] as const
type Runtime = (typeof ALL)[number]

const LOGIN = { user: 'ada', password: 'tiger-5Rk1' }
let registry: Registry

interface Feature {
  readonly settings: readonly string[]
  readonly runtimes: readonly Runtime[]
  readonly config: () => object
  /** sets `out` */
  readonly python: string
  /** the body of a WASI command that ends by calling `$out` */
  readonly wat?: string
  /** default: one */
  readonly chunks?: number
  readonly isInLog?: true
  readonly expected: RegExp
}

const PLAIN = { python: 'out = sys.platform', expected: /^linux$/ }

const FEATURES: readonly Feature[] = [
  { settings: ['container'], runtimes: CONTAINERS, config: () => ({}), ...PLAIN },
  {
    settings: ['private_image', 'username', 'token'],
    runtimes: CONTAINERS,
    config: () => ({
      container: `${registry.host}/private:1`,
      private_image: true,
      username: LOGIN.user,
      token: LOGIN.password
    }),
    ...PLAIN
  },
  {
    settings: ['secrets'],
    runtimes: ALL,
    config: () => ({ secrets: ['my-key'] }),
    python: 'out = "MY_KEY=" + os.environ["MY_KEY"]',
    wat: `(drop (call $sizes (i32.const 40) (i32.const 44))) (drop (call $environ (i32.const 1024) (i32.const 4096)))
      (call $out (i32.const 4096) (i32.load (i32.const 44)))`,
    expected: /MY_KEY=lion-7/
  },
  {
    settings: ['network'],
    runtimes: NATIVE,
    config: () => ({ network: 'egress' }),
    python: 'import socket; out = socket.create_connection(("127.0.0.1", PORT)).getpeername()[0]',
    expected: /^127\.0\.0\.1$/
  },
  {
    settings: ['allow_wasm'],
    runtimes: CONTAINERS,
    config: () => ({ container: 'python:3.13-slim', allow_wasm: true }),
    python: 'out = sys.platform',
    expected: /^emscripten$/
  },
  {
    settings: ['warm'],
    runtimes: NATIVE,
    config: () => ({ warm: true }),
    python: `from nightshift_warm import serve
seen = []
def handle():
    seen.append(1)
    print(f"chunk {len(seen)} of this process", flush=True)
    write("the same")
serve(handle)`,
    chunks: 4,
    // in the results, a check would find the counter and run the job cold
    isInLog: true,
    expected: /chunk 2 of/
  },
  {
    settings: ['checkpoint'],
    runtimes: ALL,
    config: () => ({ checkpoint: { interval: 10 } }),
    python: `state = os.environ["CHECKPOINT_DIR"] + "/out"
if not os.path.exists(state):
    open(state, "w").close()
    sys.exit(85)
out = "resumed"`,
    // creates the file exclusively
    wat: `(if (i32.eqz (call $create (i32.const 7) (i32.const 5))) (then (call $exit (i32.const 85))))
      (call $out (i32.const 3) (i32.const 7))`,
    expected: /^resumed$/
  },

  { settings: ['runtime'], runtimes: ['podman'], config: () => ({ runtime: 'runc' }), ...PLAIN },
  {
    settings: ['programs', 'python_modules'],
    runtimes: ['host'],
    config: () => ({ programs: ['jq'], python_modules: ['numpy'] }),
    python: 'import numpy; out = os.popen(f"jq -n {numpy.arange(4).sum()}+1").read()',
    expected: /^7$/m
  }
]

const pythonApp = (body: string): string => `import os, sys
PORT = ${registry.host.split(':')[1]}
def write(text):
    with open(os.environ["TASK_RESULTS_DIR"] + "/out", "w") as file:
        file.write(text)
${body}
write(out)
`

const wasiApp = (body: string): string => `(module
  (import "wasi_snapshot_preview1" "path_open" (func $open (param i32 i32 i32 i32 i32 i64 i64 i32 i32) (result i32)))
  (import "wasi_snapshot_preview1" "fd_write" (func $write (param i32 i32 i32 i32) (result i32)))
  (import "wasi_snapshot_preview1" "environ_sizes_get" (func $sizes (param i32 i32) (result i32)))
  (import "wasi_snapshot_preview1" "environ_get" (func $environ (param i32 i32) (result i32)))
  (import "wasi_snapshot_preview1" "proc_exit" (func $exit (param i32)))
  (memory (export "memory") 1)
  (data (i32.const 0) "outresumed")
  (func $create (param $dir i32) (param $flags i32) (result i32)
    (call $open (local.get $dir) (i32.const 0) (i32.const 0) (i32.const 3) (local.get $flags) (i64.const 64) (i64.const 0) (i32.const 0) (i32.const 16)))
  (func $out (param $at i32) (param $size i32)
    (drop (call $create (i32.const 6) (i32.const 1)))
    (i32.store (i32.const 32) (local.get $at))
    (i32.store (i32.const 36) (local.get $size))
    (drop (call $write (i32.load (i32.const 16)) (i32.const 32) (i32.const 1) (i32.const 24))))
  (func (export "_start") ${body}))`

it('has a row for every setting of platform_config', () => {
  const settings = Object.keys(ManifestSchema.properties.platform_config.properties)
  // safe-defaults.slow.test.ts has the first, and the second is only refused
  const elsewhere = ['allow_int32', 'rules']
  expect([...FEATURES.flatMap(feature => feature.settings), ...elsewhere].sort()).toEqual(settings.sort())
})

const canRun = HAS_PODMAN && !NO_PYTHON && !NO_REGISTRY && (await whyNoNetworks()) === undefined

describe.runIf(canRun)('platform_config', () => {
  let podman: Podman
  let files: string
  let machines: UserMachines
  const registries: ChildProcess[] = []
  /** without an engine, and with Podman */
  const USER = { on: 'laptop' } as const
  const ROOT = { on: 'host1', isRoot: true } as const

  /** @param options of the worker, which `up` does not take */
  async function startCluster(as: typeof USER | typeof ROOT, options: string): Promise<void> {
    const [program = '', ...args] = [...machines.internet.on(as.on), ...registry.command]
    registries.push(spawn(program, args, { stdio: 'ignore' }))
    await machines.output('nightshift up; echo lion-7 | nightshift secret set my-key --type other; nightshift down', as)
    machines.start('exec nightshift coordinator --admit anyone >coordinator.log 2>&1', as)
    machines.start(`exec nightshift worker --slots 1 ${options} >worker.log 2>&1`, as)
    await until(async () => (await machines.run('nightshift node list --output json', as)).stdout.includes('"docker"'))
    await machines.output(`nightshift image import ${files}/python.tar --name team/python:1`, as)
  }

  beforeAll(async () => {
    podman = await Podman.make()
    registry = await Registry.start(await mkdtemp(join(podman.dir, 'registry-')), LOGIN)
    await registry.push(makeImage([pythonLayer()]), 'private', '1')
    machines = await UserMachines.make()
    await machines.addRootMachine(ROOT.on)
    files = machines.path('..')
    await copyFile(PYTHON_ARCHIVE, `${files}/python.tar`)
    await chmod(`${files}/python.tar`, 0o644)
    await startCluster(USER, '')
    await startCluster(ROOT, `--engine ${(await podman.serve()).replace('unix://', '')} --runtime runc`)
  })
  afterAll(async () => {
    for (const child of registries) child.kill('SIGKILL')
    await machines.close()
    await registry.stop()
    await podman.close()
  })

  const cases = FEATURES.flatMap(feature =>
    feature.runtimes.map(runtime => ({ feature, runtime, name: `${feature.settings[0]}-${runtime}` }))
  )
  it.each(cases)('$name', async ({ feature, runtime, name }) => {
    const as = runtime === 'podman' ? ROOT : USER
    const isContainer = runtime === 'podman' || runtime === 'bubblewrap'
    const entrypoint = runtime === 'wasm' ? 'main.wasm' : 'main.py'
    const manifest = {
      name,
      version: '1.0',
      entrypoint,
      platform: isContainer ? 'docker' : runtime,
      platform_config: { ...(isContainer ? { container: 'team/python:1' } : {}), ...feature.config() }
    }
    const script = runtime === 'wasm' ? await compileWat(wasiApp(feature.wat ?? '')) : pythonApp(feature.python)
    const dir = join(files, name)
    await mkdir(`${dir}/app`, { recursive: true })
    await writeFile(`${dir}/manifest.json`, JSON.stringify(manifest))
    await writeFile(`${dir}/app/${entrypoint}`, script)
    for (const path of ['', 'app', 'manifest.json', `app/${entrypoint}`]) await chmod(`${dir}/${path}`, 0o755)
    const out = await machines.output(
      `cp -r ${dir} .; seq ${feature.chunks ?? 1} > input
      NIGHTSHIFT_TRUSTED_FOLDERS=$PWD/${name} nightshift job run --app ./${name} --input input --out ${name}.out --overwrite \\
        --partitioner lines --param partitioner.count=1 --timeout 200 --output json >job.json
      ${feature.isInLog ? 'nightshift job logs $(jq -r .id job.json)' : `cat ${name}.out/out*`}`,
      as
    )
    expect(out).toMatch(feature.expected)
  })
})
