import { type ChildProcess, execFile, spawn } from 'node:child_process'
import { once } from 'node:events'
import { existsSync, readFileSync } from 'node:fs'
import { mkdtemp, rm, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { promisify } from 'node:util'
import { type Ended, endOf, until } from './command.ts'

export const HAS_PODMAN = process.getuid?.() === 0 && existsSync('/usr/bin/podman') && existsSync('/usr/sbin/runc')

/** Podman with a store of its own, as `podman_up` of scripts/engine sets it up. Needs root. */
export class Podman {
  readonly dir: string
  #service: ChildProcess | undefined

  private constructor(dir: string) {
    this.dir = dir
  }

  static async make(): Promise<Podman> {
    const dir = await mkdtemp(join(tmpdir(), 'nightshift-podman-'))
    const settings =
      '[containers]\ndefault_ulimits = []\n[engine]\ncgroup_manager = "cgroupfs"\nevents_logger = "file"\n'
    await writeFile(join(dir, 'containers.conf'), settings)
    return new Podman(dir)
  }

  #start(args: readonly string[]): ChildProcess {
    const { dir } = this
    return spawn('podman', ['--root', `${dir}/data`, '--runroot', `${dir}/run`, '--runtime', 'runc', ...args], {
      cwd: dir,
      env: { PATH: '/usr/sbin:/usr/bin:/sbin:/bin', HOME: dir, CONTAINERS_CONF: `${dir}/containers.conf` },
      stdio: ['ignore', 'pipe', 'pipe']
    })
  }

  async run(...args: readonly string[]): Promise<Ended> {
    return await endOf(this.#start(args))
  }

  async output(...args: readonly string[]): Promise<string> {
    const { code, stdout, stderr } = await this.run(...args)
    if (code !== 0) throw new Error(`podman ${args.join(' ')}: ${stdout}${stderr}`)
    return stdout
  }

  /** Returns the value for `DOCKER_HOST`. */
  async serve(): Promise<string> {
    const socket = join(this.dir, 'podman.sock')
    this.#service = this.#start(['system', 'service', '-t', '0', `unix://${socket}`])
    this.#service.stderr?.resume()
    await until(() => Promise.resolve(existsSync(socket)))
    return `unix://${socket}`
  }

  async close(): Promise<void> {
    if (this.#service?.kill() === true) await once(this.#service, 'exit')
    await this.run('rm', '--all', '--force', '--time', '0')
    const mounts = readFileSync('/proc/mounts', 'utf8').match(new RegExp(`(?<= )${this.dir}/\\S*`, 'g')) ?? []
    for (const path of mounts.toSorted().reverse()) await promisify(execFile)('umount', ['-l', path])
    await rm(this.dir, { recursive: true, force: true })
  }
}
