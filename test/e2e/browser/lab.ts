import { execFile, spawnSync } from 'node:child_process'
import { cp, mkdir, readFile, writeFile } from 'node:fs/promises'
import { availableParallelism } from 'node:os'
import { join } from 'node:path'
import { promisify } from 'node:util'
import type { MachineView } from '../../../src/coordinator/reports/views.ts'
import { readBlockWithPackages } from '../../../src/data/blocks/python-packages.ts'
import type { JobView } from '../../../src/model/job-view.ts'
import { until } from '../../support/command.ts'
import { whyNoNetworks } from '../../support/netns.ts'
import { packageFile } from '../../support/package.ts'
import { UserMachines } from '../../support/user-machines.ts'
import type { Browser, BrowserHost } from './browser.ts'
import { openChromium } from './chromium.ts'
import { openFirefox } from './firefox.ts'

const run = promisify(execFile)
const APPS = join(import.meta.dirname, 'apps')

export const BROWSERS = { chromium: openChromium, 'firefox-esr': openFirefox }
export type BrowserName = keyof typeof BROWSERS
type Host = `host${number}`

/** False where `scripts/prerequisites` could not provide namespaces, or one of these programs. */
export async function canBrowse(...programs: readonly string[]): Promise<boolean> {
  return programs.every(name => spawnSync('which', [name]).status === 0) && (await whyNoNetworks()) === undefined
}

/** Installs the package as a user would, and returns its directory. */
export async function installPackage(dir: string): Promise<string> {
  const install = ['install', '--global', '--ignore-scripts', '--offline', '--prefix', 'prefix', await packageFile(dir)]
  await run('npm', install, { cwd: dir })
  return join(dir, 'prefix/lib/node_modules/nightshift')
}

/** A lab with a public page over plain HTTP, and volunteers at addresses of their own. */
export class WebLab {
  readonly machines: UserMachines
  link = ''
  #invitation = ''
  #hosts = 0
  readonly #browsers: Browser[] = []

  private constructor(machines: UserMachines) {
    this.machines = machines
  }

  /** @param installation default: the checkout */
  static async start(installation?: string): Promise<WebLab> {
    const lab = new WebLab(await UserMachines.make({ installation }))
    try {
      await lab.startCoordinator()
      const { link, invitation } = await lab.json<{ link: string; invitation: string }>('invite --web')
      lab.link = link
      lab.#invitation = invitation
      return lab
    } catch (error) {
      await lab.close()
      throw error
    }
  }

  async startCoordinator(program = 'nightshift'): Promise<void> {
    this.machines.start(`exec ${program} coordinator --no-dht --no-mdns --no-containers >>coordinator.log 2>&1`)
    await until(async () => (await this.machines.run('nightshift node list')).code === 0)
  }

  async json<T>(command: string, on: Host | 'laptop' = 'laptop'): Promise<T> {
    return JSON.parse(await this.machines.output(`nightshift ${command} --output json`, { on })) as T
  }

  async workers(): Promise<readonly MachineView[]> {
    return (await this.json<{ nodes: MachineView[] }>('node list')).nodes
  }

  async worker(peer: string): Promise<MachineView | undefined> {
    return (await this.workers()).find(worker => worker.peer === peer)
  }

  async addHost(): Promise<BrowserHost & { readonly name: Host }> {
    const name = `host${++this.#hosts}` as const
    await this.machines.addMachine(name)
    return { name, enter: this.machines.internet.on(name), profile: this.machines.path('..', name, 'profile') }
  }

  /** Closes the browser with the lab. */
  own<B extends Browser>(browser: B): B {
    this.#browsers.push(browser)
    return browser
  }

  async addBrowser(name: BrowserName): Promise<Browser> {
    return this.own(BROWSERS[name](await this.addHost()))
  }

  /** Starts a native volunteer with one slot, and returns its host. */
  async addVolunteer(): Promise<Host> {
    const cpuPercent = Math.ceil(100 / availableParallelism())
    const { name } = await this.addHost()
    // the default profile would pause under the load of the others
    const settings = `profile always nice 0 inUse.cpu ${cpuPercent} idle.cpu ${cpuPercent}`
    const script = `nightshift config set ${settings}; nightshift lend ${this.#invitation} --name ${name}`
    await this.machines.output(script, { on: name })
    await until(async () => (await this.workers()).some(it => it.name === name && it.platforms.length > 1))
    return name
  }

  /** Gives the lab an app of one Python script, C source or WebAssembly module. */
  async addApp(name: string, file: string, content?: string | Uint8Array): Promise<void> {
    const dir = this.machines.path('given', name)
    const isPython = file.endsWith('.py')
    const entrypoint = isPython ? 'main.py' : 'main.wasm'
    const target = join(dir, 'app', entrypoint)
    await mkdir(join(dir, 'app'), { recursive: true })
    if (content !== undefined) await writeFile(target, content)
    else if (isPython) await cp(join(APPS, file), target)
    else await run('clang', ['--target=wasm32-wasi', '--sysroot=/usr', '-O2', '-o', target, join(APPS, file)])
    const platform = isPython ? 'python-wasm' : 'wasm'
    const manifest = { name, version: '1.0', type: 'app', description: name, platform, entrypoint }
    await writeFile(join(dir, 'manifest.json'), JSON.stringify(manifest))
    await this.machines.output(`cp -r given/${name} .`)
  }

  /** Adds numpy's wheel to an app. It is downloaded here, since the lab reaches no registry. */
  async addNumpy(name: string): Promise<void> {
    const dir = this.machines.path('given', name)
    await writeFile(join(dir, 'requirements.txt'), 'numpy==2.6.0\n')
    const manifest = JSON.parse(await readFile(join(dir, 'manifest.json'), 'utf8')) as object
    await writeFile(join(dir, 'manifest.json'), JSON.stringify({ ...manifest, platform_config: { allow_int32: true } }))
    await readBlockWithPackages(
      dir,
      'app',
      () => undefined,
      () => Promise.resolve()
    )
    await run('chmod', ['-R', 'a+rX', dir])
    await this.machines.output(`cp -r given/${name} .`)
  }

  /** Runs an app on the numbers from 1 to `chunks`, or on these lines, one in each chunk. */
  async run(app: string, chunks: number | readonly string[], options = ''): Promise<JobView> {
    const lines = typeof chunks === 'number' ? `seq ${chunks}` : `printf '%s\\n' ${chunks.join(' ')}`
    const input = `--partitioner lines --param partitioner.count=1 --input ${app}.txt`
    const output = await this.machines.output(`rm -rf ${app}.out; ${lines} >${app}.txt
      nightshift job run --app ./${app} ${input} ${options} --out ${app}.out --overwrite --timeout 600 --output json`)
    return await this.json(`job describe ${(JSON.parse(output) as JobView).id}`)
  }

  /** The lines of the app's latest results, sorted. */
  async results(app: string): Promise<readonly string[]> {
    return (await this.machines.output(`cat ${app}.out/*.txt`)).trim().split('\n').sort()
  }

  async log(): Promise<string> {
    return await readFile(this.machines.path('coordinator.log'), 'utf8')
  }

  async close(): Promise<void> {
    await Promise.all(this.#browsers.map(async browser => await browser.close()))
    await this.machines.close()
  }
}
