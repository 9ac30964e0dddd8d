import { type ChildProcess, spawn } from 'node:child_process'
import { randomBytes } from 'node:crypto'
import { once } from 'node:events'
import { existsSync } from 'node:fs'
import { chmod, chown, mkdir, mkdtemp, readFile, rm, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'
import { type Ended, endOf, until } from './command.ts'
import { pythonPath } from './python.ts'

const REPOSITORY = fileURLToPath(new URL('../..', import.meta.url))
/** Slurm refuses the jobs of nobody. */
const UID = 61_234

const configuration = (dir: string): string => `
ClusterName=test
SlurmctldHost=login(127.0.0.1)
SlurmUser=root
AuthInfo=socket=${dir}/munge.socket
StateSaveLocation=${dir}/state
SlurmdSpoolDir=${dir}/spool
SlurmctldPidFile=${dir}/slurmctld.pid
SlurmdPidFile=${dir}/slurmd.pid
SlurmctldLogFile=${dir}/slurmctld.log
SlurmdLogFile=${dir}/slurmd.log
MailProg=/bin/true
ProctrackType=proctrack/linuxproc
TaskPlugin=task/none
SelectType=select/cons_tres
SelectTypeParameters=CR_CPU
SchedulerParameters=batch_sched_delay=0,sched_interval=1
SlurmdParameters=config_overrides
ReturnToService=2
NodeName=compute NodeAddr=127.0.0.1 CPUs=8 RealMemory=16000
PartitionName=main Nodes=compute Default=YES MaxTime=60
PartitionName=other Nodes=compute
`

/** Runs as PID 1, so everything in the cluster ends when its stdin closes. */
const INIT = `set -e
hostname login
ip link set lo up
# getaddrinfo resolves nothing on a host with only a loopback address
ip address add 10.88.0.1/32 dev lo
mount --rbind "$0" "program files"
# a bind mount on /etc/passwd would vanish when another test adds a user
mount -t overlay -o lowerdir=etc:/etc overlay /etc
munged --force --socket="$PWD/munge.socket" --key-file="$PWD/munge.key" --pid-file="$PWD/munge.pid" \\
  --log-file="$PWD/munge.log" --seed-file="$PWD/munge.seed"
slurmctld
mkdir -m 1777 tmp
unshare --uts --mount sh -c 'hostname compute && mount --bind tmp /tmp && slurmd'
touch ready
read -r _`

/**
 * Debian's Slurm in network, mount and PID namespaces of its own. Its login node and compute node have different
 * hostnames, and share the home directory of an unprivileged user. Needs root.
 */
export class SlurmCluster {
  readonly home: string
  readonly #dir: string
  readonly #init: ChildProcess
  #pid = ''

  private constructor(dir: string) {
    this.#dir = dir
    this.home = join(dir, "ada's 100%j home")
    const namespaces = ['--net', '--uts', '--mount', '--pid', '--fork', '--kill-child', '--mount-proc']
    this.#init = spawn('unshare', [...namespaces, 'bash', '-c', INIT, REPOSITORY], {
      cwd: dir,
      env: this.#env,
      stdio: ['pipe', 'ignore', 'inherit']
    })
  }

  static async start(): Promise<SlurmCluster> {
    const dir = await mkdtemp('/home/nightshift-slurm-')
    await chmod(dir, 0o755)
    for (const name of ['bin', 'etc', 'program files', 'state', 'spool']) await mkdir(join(dir, name))
    const launcher = `#!/bin/sh\nexec '${process.execPath}' '${dir}/program files/dist/cli/main.js' "$@"\n`
    await writeFile(join(dir, 'bin/nightshift'), launcher, { mode: 0o755 })
    await writeFile(join(dir, 'munge.key'), randomBytes(128), { mode: 0o600 })
    await writeFile(join(dir, 'slurm.conf'), configuration(dir))
    await writeFile(join(dir, 'etc/passwd'), `root:x:0:0::/root:/bin/sh\nada:x:${UID}:${UID}::/:/bin/sh\n`)
    await writeFile(join(dir, 'etc/group'), `root:x:0:\nada:x:${UID}:\n`)
    await writeFile(join(dir, 'etc/hosts'), '127.0.0.1 localhost login compute\n')
    const cluster = new SlurmCluster(dir)
    await cluster.#boot().catch(async (error: unknown) => {
      await cluster.close()
      throw error
    })
    return cluster
  }

  /** The interpreter for the Python package, as the nodes see it. */
  get python(): string {
    return pythonPath(join(this.#dir, 'program files'))
  }

  /** Starts a bash script on the login node, in the user's home directory. */
  spawn(script: string, uid = UID): ChildProcess {
    const enter = ['--target', this.#pid, '--net', '--uts', '--mount', '--pid', `--setuid=${uid}`, `--setgid=${uid}`]
    return spawn('nsenter', [...enter, 'bash', '-ec', `cd\n${script}`], {
      env: this.#env,
      stdio: ['ignore', 'pipe', 'pipe']
    })
  }

  async run(script: string): Promise<Ended> {
    return await endOf(this.spawn(script))
  }

  /** The trimmed output of a script that must succeed. */
  async output(script: string, uid = UID): Promise<string> {
    const { code, stdout, stderr } = await endOf(this.spawn(script, uid))
    if (code !== 0) throw new Error(`exit code ${String(code)} from: ${script}\n${stdout}${stderr}`)
    return stdout.trim()
  }

  async asRoot(script: string): Promise<string> {
    return await this.output(script, 0)
  }

  /** The ids of the queued and running jobs. */
  async queue(filter = ''): Promise<string[]> {
    return (await this.output(`squeue --noheader --sort=i --format=%A ${filter}`)).split('\n').filter(Boolean)
  }

  async stopController(): Promise<void> {
    await this.asRoot(`pid=$(cat ${this.#dir}/slurmctld.pid); kill $pid; tail --pid=$pid -f /dev/null`)
  }

  async close(): Promise<void> {
    this.#init.stdin?.end()
    if (this.#init.exitCode === null) await once(this.#init, 'exit')
    await rm(this.#dir, { recursive: true, force: true, maxRetries: 5 })
  }

  get #env(): NodeJS.ProcessEnv {
    const PATH = `${this.#dir}/bin:/usr/bin:/bin:/usr/sbin`
    // Its nodes may be unable to open /dev/fuse.
    return {
      PATH,
      HOME: this.home,
      SLURM_CONF: join(this.#dir, 'slurm.conf'),
      NIGHTSHIFT_SHARE: 'snapshot',
      LANG: 'C.UTF-8',
      DOCKER_HOST: 'none'
    }
  }

  async #boot(): Promise<void> {
    await mkdir(this.home)
    await chown(this.home, UID, UID)
    await until(async () => existsSync(join(this.#dir, 'ready')) || this.#init.exitCode !== null)
    if (this.#init.exitCode !== null) throw new Error('Slurm did not start: see scripts/prerequisites')
    const pid = String(this.#init.pid)
    this.#pid = (await readFile(`/proc/${pid}/task/${pid}/children`, 'utf8')).trim()
    await until(async () => (await this.run('sinfo --noheader --format=%t')).stdout.trim() === 'idle')
  }
}
