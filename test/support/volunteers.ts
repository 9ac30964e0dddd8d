import { glob, mkdir, readdir, rm, stat, writeFile } from 'node:fs/promises'
import { basename, join } from 'node:path'
import { exec, ROOT } from '../upgrade/releases.ts'
import { archiveOf, busyboxLayer, makeImage } from '../containers/support/image.ts'
import { until } from './command.ts'
import { APP_DIR } from '../../src/runtime/task-layout.ts'
import type { CoordinatorAccount } from '../../src/worker/reports.ts'
import type { JobView } from '../../src/model/job-view.ts'
import type { MachineView } from '../../src/coordinator/reports/views.ts'
import { ImageBuilder } from '../../src/runtime/images/recipes/image-builder.ts'
import { type Recipe, readRecipe } from '../../src/runtime/images/recipes/recipe.ts'
import { cacheDirectory } from '../../src/util/paths.ts'
import { trapCpuid } from './trap-cpuid.ts'
import { UserMachines } from './user-machines.ts'

/** The variables cover numpy and libm on a machine where older-cpu.c has no effect. */
const CPU_KINDS = {
  native: { hiddenFlags: 'none', env: {} },
  haswell: { hiddenFlags: 'avx512', env: { CPU_LEVEL: 3, OPENBLAS_CORETYPE: 'Haswell' } },
  nehalem: {
    hiddenFlags: 'avx',
    env: { CPU_LEVEL: 2, OPENBLAS_CORETYPE: 'Nehalem', GLIBC_TUNABLES: 'glibc.cpu.hwcaps=-AVX2,-FMA' }
  },
  // too old for numpy
  sse2: { hiddenFlags: 'avx', env: { CPU_LEVEL: 1 } }
}
export type CpuKind = keyof typeof CPU_KINDS
type Volunteer = `host${number}`

/**
 * Gives containers an older CPU, for which the image's libraries are replaced by those in `dir`/trapped. The app's
 * files are replaced by those in `dir`/forged.
 */
function bubblewrapWrapper(dir: string, kind: CpuKind): string {
  // older-cpu.c needs SIGSEGV for itself
  const env = Object.entries({ LD_PRELOAD: '/extra/cpu.so', R_NO_SEGV_HANDLER: 1, ...CPU_KINDS[kind].env })
  return `#!/bin/bash
    shopt -s nullglob globstar
    [[ " $* " = *" --tmpfs /extra "* ]] || exec /usr/bin/bwrap "$@"
    args=()
    while [ "$1" != -- ]; do
      [ "$1 $2" != '--remount-ro /extra' ] || args+=(--ro-bind ${dir}/cpu.so /extra/cpu.so)
      [ "$1 $3" != '--ro-bind /' ] || image=$2
      args+=("$1")
      shift
    done
    for file in ${kind === 'native' ? '' : `${dir}/trapped/**/*.so*`}; do
      library=\${file#${dir}/trapped}
      [ ! -f "$image$library" ] || args+=(--ro-bind "$file" "$library")
    done
    for file in ${dir}/forged/*; do args+=(--ro-bind "$file" "${APP_DIR}/\${file##*/}"); done
    exec /usr/bin/bwrap "\${args[@]}" ${env.map(([name, value]) => `--setenv ${name} ${value}`).join(' ')} "$@"`
}

/** Returns the entries of the build cache that the recipe needs. A build renews their times. */
async function buildRecipe(dir: string): Promise<readonly string[]> {
  const [cacheDir, recipe] = [cacheDirectory(), (await readRecipe(dir)) as Recipe]
  const builder = new ImageBuilder({ cacheDir, signal: new AbortController().signal, report: () => undefined })
  await builder.build(recipe)
  const since = Date.now() - 1
  await builder.build(recipe)
  const names = (await readdir(join(cacheDir, 'images'))).filter(name => /^model-\w+$|\.json$/.test(name))
  const entries = await Array.fromAsync(names, async name => {
    const path = join(cacheDir, 'images', name)
    if ((await stat(path)).mtimeMs < since) return []
    return name.endsWith('.json') ? [path, path.replace(/json$/, 'tar.gz')] : [path]
  })
  return entries.flat()
}

/** A lab's coordinator and volunteers with different CPUs, each on a host of its own. Nobody is root. */
export class VolunteerPool {
  readonly machines: UserMachines
  readonly names: Volunteer[] = []
  readonly #invitation: string
  readonly #setup: string

  private constructor(machines: UserMachines, invitation: string, setup: string) {
    this.#setup = setup
    this.machines = machines
    this.#invitation = invitation
  }

  /**
   * @param options of `nightshift coordinator`
   * @param setup a line that runs before each node starts
   */
  static async start(machines: UserMachines, options = '', setup = ''): Promise<VolunteerPool> {
    machines.start(`${setup}\nexec nightshift coordinator ${options} >coordinator.log 2>&1`)
    await until(async () => (await machines.run('nightshift node list')).code === 0)
    const { invitation } = JSON.parse(await machines.output('nightshift invite --output json')) as {
      invitation: string
    }
    return new VolunteerPool(machines, invitation, setup)
  }

  async json<T>(command: string, on: Volunteer | 'laptop' = 'laptop'): Promise<T> {
    return JSON.parse(await this.machines.output(`nightshift ${command} --output json`, { on })) as T
  }

  async workers(): Promise<readonly MachineView[]> {
    return (await this.json<{ nodes: MachineView[] }>('node list')).nodes
  }

  /** What each volunteer holds receipts for. */
  async earnings(): Promise<readonly number[]> {
    const wallets = this.names.map(
      async on => await this.json<{ coordinators: CoordinatorAccount[] }>('wallet peers', on)
    )
    return (await Promise.all(wallets)).map(({ coordinators }) => Number(coordinators[0]?.receipted ?? 0))
  }

  /** Files in this directory replace those of every app that the volunteer runs. */
  forgeriesOf(name: Volunteer): string {
    return this.machines.path('..', name, 'cpu/forged')
  }

  /** Applies to the containers that start from now on. */
  async setCpu(name: Volunteer, kind: CpuKind): Promise<void> {
    const dir = join(this.forgeriesOf(name), '..')
    await writeFile(join(dir, 'bwrap'), bubblewrapWrapper(dir, kind), { mode: 0o755 })
  }

  async add(kinds: readonly CpuKind[]): Promise<void> {
    for (const kind of kinds) {
      const on = `host${this.names.length + 1}` as const
      this.names.push(on)
      await this.machines.addMachine(on)
      await mkdir(this.forgeriesOf(on), { recursive: true })
      const dir = join(this.forgeriesOf(on), '..')
      await exec('gcc', ['-shared', '-fPIC', '-o', join(dir, 'cpu.so'), join(ROOT, 'test/support/older-cpu.c')])
      await this.setCpu(on, kind)
      const lscpu = `#!/bin/sh\n/usr/bin/lscpu "$@" | sed 's/ ${CPU_KINDS[kind].hiddenFlags}[^ ]*//g'`
      await writeFile(join(dir, 'lscpu'), lscpu, { mode: 0o755 })
      // the default profile would pause under the load of the others
      await this.machines.output(
        `PATH=${dir}:$PATH
        ${this.#setup}
        nightshift config set profile always nice 0
        nightshift lend ${this.#invitation} --containers-of-others --name ${on}`,
        { on }
      )
    }
    await until(
      async () => (await this.workers()).filter(it => it.platforms.includes('docker')).length === this.names.length
    )
  }

  /** Copies an app of this repository to the lab. Its recipe is built here first, since the lab reaches no registry. */
  async install(path: string): Promise<void> {
    const [dir, name] = [join(ROOT, path), basename(path)]
    const built = await buildRecipe(dir)
    await mkdir(this.machines.path('cache/images'), { recursive: true })
    await exec('cp', ['-r', ...built, this.machines.path('cache/images')])
    await exec('cp', ['-r', dir, this.machines.path()])
    await exec('chown', ['-R', `--reference=${this.machines.path()}`, 'cache', name], { cwd: this.machines.path() })
    await this.machines.output(`NIGHTSHIFT_CACHE=$PWD/cache NIGHTSHIFT_TRUSTED_FOLDERS=$PWD/${name} \
      nightshift image build ${name}
      rm -rf cache ${name}/{image.json,requirements.txt}`)
  }

  /** Shows the volunteers' older CPUs to a library of an app's image that asks the CPU itself for its features. */
  async trapLibrary(path: string, name: string): Promise<void> {
    const trapped = this.machines.path('trapped')
    await mkdir(trapped, { recursive: true })
    for (const layer of (await buildRecipe(join(ROOT, path))).filter(entry => entry.endsWith('.tar.gz'))) {
      const { stdout } = await exec('tar', ['-tf', layer], { maxBuffer: Infinity })
      const members = stdout.split('\n').filter(member => basename(member).startsWith(name))
      if (members.length > 0) await exec('tar', ['-xf', layer, '-C', trapped, ...members])
    }
    const [library] = await Array.fromAsync(glob(join(trapped, '**', `${name}*`)))
    if (library === undefined) throw new Error(`the image of ${path} has no ${name}`)
    await trapCpuid(library)
    for (const on of this.names) await exec('cp', ['-r', trapped, join(this.forgeriesOf(on), '..')])
    await rm(trapped, { recursive: true })
  }

  /** Gives the lab the image `localhost/box:1`, which has only BusyBox. */
  async importBusybox(): Promise<void> {
    const archive = await archiveOf(makeImage([await busyboxLayer()]), 'localhost/box:1')
    await writeFile(this.machines.path('box.tar'), archive, { mode: 0o644 })
    await this.machines.output('nightshift image import box.tar --name localhost/box:1')
  }

  /** Writes an app that runs a shell script in that image. */
  async writeApp(name: string, script: string): Promise<void> {
    const platform = { platform: 'docker', platform_config: { container: 'localhost/box:1' } }
    await this.machines.output(`mkdir -p ${name}/app
      echo '${JSON.stringify({ name, version: '1.0', entrypoint: 'main.sh', ...platform })}' >${name}/manifest.json
      cat >${name}/app/main.sh <<'END'\n${script}\nEND`)
  }

  /** Runs an installed app to its end. */
  async run(app: string, options: string, timeoutS = 900): Promise<JobView> {
    const output = await this.machines.output(`rm -rf out
      NIGHTSHIFT_TRUSTED_FOLDERS=$PWD/${app} nightshift job run --app ./${app} ${options} --out out --overwrite --timeout ${timeoutS} --output json`)
    return await this.json(`job describe ${(JSON.parse(output) as JobView).id}`)
  }
}
