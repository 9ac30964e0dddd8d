import { type ChildProcess, execFileSync, spawn } from 'node:child_process'
import { existsSync } from 'node:fs'
import { chmod, chown, mkdir, mkdtemp, readdir, readFile, rm, symlink } from 'node:fs/promises'
import { homedir } from 'node:os'
import { basename, dirname, join } from 'node:path'
import { fileURLToPath } from 'node:url'
import { type Ended, endOf, until } from './command.ts'
import { delegateCgroups, type DelegatedCgroups } from './delegated-cgroups.ts'
import { Internet } from './netns.ts'
import { hasPython, pythonPath } from './python.ts'

const REPOSITORY = fileURLToPath(new URL('../..', import.meta.url))
const NOBODY = 65_534
const IS_ROOT = process.getuid?.() === 0
const MACHINES = ['laptop', 'desktop'] as const
/** What a worker needs, and the shell that starts it. */
const BASE_PROGRAMS = ['bash', 'bwrap', 'env', 'mkdir', 'node', 'nsenter', 'perl', 'sh', 'taskset', 'true', 'unshare']

type Contributor = `contributor${number}`
type Machine = (typeof MACHINES)[number] | Contributor | `host${number}`

interface Placement {
  /** behind its own NAT router; default: the machine has a public address */
  readonly behindNat?: boolean
}

interface Setup extends Placement {
  /** the directory of an installed package; default: the checkout */
  readonly installation?: string
  /** under root; default: `nobody`, who seems to own root's files in a sandbox */
  readonly user?: { readonly uid: number; readonly gid: number }
}

interface ShellOptions {
  /** relative to the home directory; created if missing */
  readonly cwd?: string
  readonly on?: Machine
  /** for `desktop`: it has no programs but those of a worker, no Python, and another time zone */
  readonly isBare?: boolean
  /** under root: stay root. Use it for all scripts of a machine, or none */
  readonly isRoot?: boolean
}

/** Arguments of bubblewrap. */
function bareSystem(python: string | undefined): string[] {
  const hidden = [
    '/usr/bin',
    '/usr/lib/python3',
    '/usr/lib/git-core',
    '/usr/lib/gcc',
    '/usr/include',
    '/usr/share/zoneinfo'
  ]
  const hidesPython = python !== undefined && dirname(python) !== dirname(process.execPath)
  return [
    ...(hidesPython ? ['--tmpfs', dirname(python)] : []),
    ...hidden.filter(path => existsSync(path)).flatMap(path => ['--tmpfs', path]),
    ...BASE_PROGRAMS.flatMap(name => ['--ro-bind-try', `/usr/bin/${name}`, `/usr/bin/${name}`]),
    ...['--setenv', 'TZ', 'EST5']
  ]
}

/**
 * Two machines of an unprivileged user who has `nightshift` on the PATH. `desktop` sees neither the home directory of
 * `laptop` nor its /tmp. Under root, each also has a network namespace.
 */
export class UserMachines {
  /** under root: a script that runs as root before each one on `laptop`, in its mount namespace */
  laptopMounts = 'true'
  #user = { uid: NOBODY, gid: NOBODY }
  readonly #dir: string
  readonly #installation: string
  readonly #internet: Internet | undefined
  readonly #contributors = new Map<Machine, DelegatedCgroups>()
  readonly #connected: Machine[] = []

  private constructor(dir: string, installation: string, internet: Internet | undefined) {
    this.#dir = dir
    this.#installation = installation
    this.#internet = internet
  }

  /** Starts no node. `placement` applies to `laptop` and `desktop`, and needs root. */
  static async make({ installation = REPOSITORY, user, ...placement }: Setup = {}): Promise<UserMachines> {
    // not in /tmp, which commands get a private copy of
    const dir = await mkdtemp(join(IS_ROOT ? '/home' : homedir(), 'nightshift-test-'))
    await chmod(dir, 0o755)
    for (const name of ['bin', 'program', ...MACHINES]) await mkdir(join(dir, name))
    const main = join(IS_ROOT ? join(dir, 'program') : installation, 'dist/cli/main.js')
    await symlink(main, join(dir, 'bin/nightshift'))
    await symlink(process.execPath, join(dir, 'bin/node'))
    if (!IS_ROOT) return new UserMachines(dir, installation, undefined)
    // distributions let everyone open /dev/fuse, but containers and minimal images do not
    execFileSync('mknod', ['--mode', '666', join(dir, 'fuse'), 'c', '10', '229'])
    const machines = new UserMachines(dir, installation, await Internet.make())
    machines.#user = user ?? machines.#user
    for (const name of MACHINES) await machines.addMachine(name, placement)
    return machines
  }

  /** The network between the machines. Needs root. */
  get internet(): Internet {
    if (this.#internet === undefined) throw new Error('network namespaces and cgroups need root')
    return this.#internet
  }

  /** The interpreter for the Python package, as the machines see it. Their `python3` is Debian's. */
  get python(): string {
    return pythonPath(IS_ROOT ? join(this.#dir, 'program') : this.#installation)
  }

  /** Adds a machine whose user has no cgroups. Needs root. */
  async addMachine(name: Machine, { behindNat = false }: Placement = {}): Promise<void> {
    const { internet } = this
    await mkdir(join(this.#dir, name), { recursive: true })
    await chown(join(this.#dir, name), this.#user.uid, this.#user.gid)
    const last = this.#connected.push(name)
    await (behindNat ? internet.hidden(name, last) : internet.host(name, last))
  }

  /** Adds another person's machine with a delegated cgroup. Needs root. */
  async addContributor(name: Contributor, placement: Placement = {}): Promise<void> {
    await this.addMachine(name, placement)
    this.#contributors.set(name, await delegateCgroups(`${basename(this.#dir)}-${name}`, this.#user.uid))
  }

  /** Adds a machine for scripts with `isRoot`. */
  async addRootMachine(name: Machine): Promise<void> {
    await this.addMachine(name)
    await chown(join(this.#dir, name), 0, 0)
  }

  /** The public address that a machine, or its router, was given. */
  ipOf(name: Machine): string {
    return `11.22.33.${this.#connected.indexOf(name) + 1}`
  }

  /** Prefix that runs a command as root on a machine. */
  #enter(internet: Internet, on: Machine): readonly string[] {
    const cgroups = this.#contributors.get(on)
    if (cgroups === undefined) return internet.on(on)
    const script = `${cgroups.enter} && exec "$@"`
    // `ip netns exec` would hide /sys/fs/cgroup
    return ['nsenter', `--net=/run/netns/${internet.of(on)}`, 'unshare', '--mount', 'sh', '-c', script, 'sh']
  }

  /** A path in the home directory of `laptop`. */
  path(...parts: readonly string[]): string {
    return join(this.#dir, 'laptop', ...parts)
  }

  /** Starts a bash script. The child's process id is that of bash on `laptop`. */
  start(script: string, { cwd = '.', on = 'laptop', isBare = false, isRoot = false }: ShellOptions = {}): ChildProcess {
    const { uid, gid } = isRoot ? { uid: 0, gid: 0 } : this.#user
    const home = join(this.#dir, on)
    // `ip netns exec` has its own mount namespace. The checkout may be below a directory that only root can enter.
    const dropRoot = `mount --rbind "$0" ${this.#dir}/program && mount --bind ${this.#dir}/fuse /dev/fuse && ${on === 'laptop' ? this.laptopMounts : 'true'} && exec setpriv --reuid ${uid} --regid ${gid} --clear-groups "$@"`
    const hideLaptop = `bwrap --dev-bind / / --tmpfs ${this.path()} --perms 1777 --tmpfs /tmp --unshare-uts --hostname desktop`
    const [program = '', ...args] = [
      ...(this.#internet === undefined
        ? []
        : [...this.#enter(this.#internet, on), 'sh', '-c', dropRoot, this.#installation]),
      ...(on === 'desktop' ? hideLaptop.split(' ') : []),
      ...(isBare ? bareSystem(hasPython() && this.#installation === REPOSITORY ? this.python : undefined) : []),
      'bash',
      '-c',
      `mkdir -p '${cwd}' && cd '${cwd}' || exit\n${script}`
    ]
    const PATH = `${this.#dir}/bin:/usr/bin:/bin:/usr/sbin`
    const env = { HOME: home, PATH, SHELL: '/bin/bash', LANG: 'C.UTF-8', DOCKER_HOST: 'none' }
    return spawn(program, args, { cwd: home, env, stdio: ['ignore', 'pipe', 'pipe'] })
  }

  async run(script: string, options?: ShellOptions): Promise<Ended> {
    return await endOf(this.start(script, options))
  }

  /** The standard output of a script in which every command must succeed. */
  async output(script: string, options?: ShellOptions): Promise<string> {
    const { code, stdout, stderr } = await this.run(`set -e\n${script}`, options)
    if (code !== 0) throw new Error(`exit code ${String(code)} from: ${script}\n${stdout}${stderr}`)
    return stdout
  }

  /** @param prefix words before the command, such as `taskset -c 0` */
  async up(prefix = ''): Promise<void> {
    await this.output(`${prefix} nightshift up --name laptop`)
  }

  async joinDesktop(prefix = '', { isBare = false } = {}): Promise<void> {
    const { code } = JSON.parse(await this.output('nightshift join --new --output json')) as { code: string }
    await this.output(`${prefix} nightshift join ${code} --name desktop`, { on: 'desktop', isBare })
  }

  /** Process ids of the Nightshift commands on these machines whose first argument starts with `command`. */
  async pids(command = ''): Promise<readonly number[]> {
    const found: number[] = []
    for (const pid of (await readdir('/proc')).filter(name => /^\d+$/.test(name))) {
      const read = async (name: string): Promise<string> =>
        await readFile(`/proc/${pid}/${name}`, 'utf8').catch(() => '')
      const line = await read('cmdline')
      if (line.includes(this.#dir) && new RegExp(`(main\\.js|bin/nightshift)\0${command}`).test(line))
        found.push(Number(pid))
    }
    return found
  }

  async kill(command = ''): Promise<void> {
    await until(async () => {
      const pids = await this.pids(command)
      for (const pid of pids)
        try {
          process.kill(pid, 'SIGKILL')
        } catch {
          // it ended with its parent
        }
      return pids.length === 0
    })
  }

  async close(): Promise<void> {
    await this.kill()
    await this.#internet?.close()
    for (const cgroups of this.#contributors.values()) await cgroups.remove()
    // overlay work directories have no permissions
    if (!IS_ROOT) await this.run(`chmod -R u+rwX ${this.#dir}`)
    await rm(this.#dir, { recursive: true, force: true, maxRetries: 5 })
  }
}
