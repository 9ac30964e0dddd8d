import { execFile } from 'node:child_process'
import { mkdir, mkdtemp, readdir, readFile } from 'node:fs/promises'
import { availableParallelism } from 'node:os'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'
import { promisify } from 'node:util'
import { removeTree } from '../../../src/fs/remove-tree.ts'
import { raceTimeout } from '../../../src/util/deadline.ts'
import { until } from '../../support/command.ts'
import { Internet } from '../../support/netns.ts'

const MAIN = fileURLToPath(new URL('../../../dist/cli/main.js', import.meta.url))
const BARRIER_SECONDS = `600.${process.pid}`
/** Keeps a task's slot until every machine has a task. */
export const BARRIER = `{ sleep ${BARRIER_SECONDS} || true; }`
const execute = promisify(execFile)

/** Single-core machines in network namespaces, started by `up` and `join` with default settings. Needs root. */
export class JoinedPool {
  readonly internet: Internet
  readonly dir: string
  /** the program of each machine; the first has the coordinator */
  readonly #programs: string[] = []
  readonly #env: NodeJS.ProcessEnv

  private constructor(internet: Internet, dir: string, env: NodeJS.ProcessEnv) {
    this.#env = env
    this.internet = internet
    this.dir = dir
  }

  static async make(env: NodeJS.ProcessEnv = {}): Promise<JoinedPool> {
    // not in /tmp, which commands get a private copy of
    return new JoinedPool(await Internet.make(), await mkdtemp('/home/nightshift-test-'), env)
  }

  get size(): number {
    return this.#programs.length
  }

  async add({ main = MAIN } = {}): Promise<void> {
    const i = this.#programs.push(main) - 1
    await mkdir(join(this.dir, `m${i}`))
    await this.internet.host(`m${i}`, i + 1)
    if (i === 0) {
      await this.run('nightshift up')
      return
    }
    const { code } = JSON.parse(await this.run('nightshift join --new --output json')) as { code: string }
    await this.run(`nightshift join ${code}`, i)
  }

  async run(script: string, machine = 0): Promise<string> {
    const [name, core] = [`m${machine}`, machine % availableParallelism()]
    const home = join(this.dir, name)
    const program = `taskset -c ${core} '${process.execPath}' '${this.#programs[machine] ?? ''}'`
    // or they would find equal files on their own disk
    const hideFirst = machine === 0 ? ':' : `mount -t tmpfs none ${this.dir}/m0`
    const prelude = `hostname ${name}; ${hideFirst}; nightshift() { ${program} "$@"; }`
    const env = { HOME: home, NIGHTSHIFT_DATA: join(home, 'data'), PATH: '/usr/bin:/usr/sbin', DOCKER_HOST: 'none' }
    const args = ['--uts', ...this.internet.on(name), 'bash', '-ec', `${prelude}\n${script}`]
    return (await execute('unshare', args, { cwd: home, env: { ...env, ...this.#env } })).stdout
  }

  /** Bytes that leave the coordinator's network interface until every machine has reached the barrier. */
  async bytesSentFor(job: () => Promise<unknown>): Promise<number> {
    const sent = async (): Promise<number> => Number(await this.run('cat /sys/class/net/eth/statistics/tx_bytes'))
    const before = await sent()
    const ended = job().then(() => true)
    while ((await atBarrier()).length < this.size)
      if (await raceTimeout(ended, 500, false)) throw new Error('the job did not use every machine')
    const after = await sent()
    do (await atBarrier()).forEach(kill)
    while (!(await raceTimeout(ended, 500, false)))
    return after - before
  }

  /** Runs `map` in a project of random files, and checks them on every machine. */
  async sendProject(bytes: number, { files = 1, isNamed = false, share = 'all' } = {}): Promise<number> {
    const dir = (await this.run(`cd $(mktemp -d -p .); pwd; ${randomFiles(bytes, files)}`)).trim()
    if (isNamed) await this.run(`echo 'x*' > ${dir}/.gitignore`)
    const command = `cksum ${isNamed ? 'xaaa' : 'x*'} | cmp - sums && ${BARRIER}; test $? = 0 -a {} != 0`
    return await this.bytesSentFor(
      async () => await this.run(`cd ${dir}; nightshift map --share ${share} '${command}' ::: $(seq ${this.size})`)
    )
  }

  /** The same for an ordinary job whose app has one random file. */
  async sendApp(bytes: number): Promise<number> {
    const manifest = { name: 'model', version: '1.0', platform: 'host' }
    const check = `cksum x* | cmp - sums && ${BARRIER}`
    await this.run(`mkdir -p model/app; cd model/app; ${randomFiles(bytes, 1)}
      echo '${JSON.stringify(manifest)}' > ../manifest.json
      echo 'import os, subprocess; subprocess.check_call("${check}", shell=True, cwd=os.path.dirname(__file__))' > main.py
      cd; seq ${this.size} > lines; nightshift app push model --force`)
    const job = 'nightshift job run --app model@1.0 --input lines --partitioner lines --param partitioner.count=1'
    return await this.bytesSentFor(async () => await this.run(job))
  }

  async close(): Promise<void> {
    for (const i of this.#programs.keys())
      await until(async () => {
        const pids = (await execute('ip', ['netns', 'pids', this.internet.of(`m${i}`)])).stdout.match(/\d+/g) ?? []
        pids.forEach(kill)
        return pids.length === 0
      })
    await this.internet.close()
    await removeTree(this.dir)
  }
}

function randomFiles(bytes: number, count: number): string {
  return `head -c ${bytes} /dev/urandom | split -a 3 -b ${Math.ceil(bytes / count)}; cksum x* > sums`
}

async function atBarrier(): Promise<string[]> {
  const pids = (await readdir('/proc')).filter(name => /^\d+$/.test(name))
  const lines = await Promise.all(pids.map(async pid => await readFile(`/proc/${pid}/cmdline`, 'utf8').catch(() => '')))
  return pids.filter((_, i) => lines[i] === `sleep\0${BARRIER_SECONDS}\0`)
}

function kill(pid: string): void {
  try {
    process.kill(Number(pid), 'SIGKILL')
  } catch {
    // it ended with its parent
  }
}
