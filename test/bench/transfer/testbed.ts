import { execFileSync, spawn } from 'node:child_process'
import { once } from 'node:events'
import { existsSync, readFileSync, realpathSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { until } from '../../support/command.ts'
import { UserMachines } from '../../support/user-machines.ts'

export const CACHE = 'node_modules/.cache/nightshift'
const PROGRAMS = ['openssh', 'rsync']
const TICKS_PER_S = 100
const ENDS = [
  ['laptop', 'desktop'],
  ['desktop', 'laptop']
] as const

export interface NodeCost {
  readonly cpuS: number
  readonly peakMiB: number
}

export interface TimedRun {
  readonly seconds: number
  readonly stdout: string
  readonly coordinator: NodeCost
  readonly worker: NodeCost
}

/** A coordinator without a worker on `laptop`, and a worker and an ssh server on `desktop`. Needs root. */
export class Testbed {
  readonly machines: UserMachines

  constructor(machines: UserMachines) {
    this.machines = machines
  }

  async start(): Promise<void> {
    await this.machines.output('nightshift up --no-worker')
    await this.machines.joinDesktop()
    await this.startSsh()
  }

  /** Empties the worker's cache. */
  async restartWorker({ isBare = false } = {}): Promise<void> {
    await this.machines.kill('worker')
    await this.machines.joinDesktop('', { isBare })
  }

  /** Runs a line on `laptop`, where `remote` is ssh to `desktop`. */
  async time(line: string): Promise<TimedRun> {
    const pids = [await this.machines.pids('coordinator'), await this.machines.pids('worker')].map(([pid = 0]) => pid)
    execFileSync('sync')
    // resets the peak
    for (const pid of pids) if (pid !== 0) writeFileSync(`/proc/${pid}/clear_refs`, '5')
    const before = pids.map(costOf)
    const script = `remote() { ssh -F ~/../ssh/config desktop "$@"; }
      started=$EPOCHREALTIME; ${line}; echo; echo -n $started $EPOCHREALTIME`
    const lines = (await this.machines.output(script, { cwd: 'work' })).split('\n')
    const [start = NaN, end = NaN] = (lines.pop() ?? '').split(' ').map(Number)
    const [coordinator, worker] = pids
      .map(costOf)
      .map((cost, index) => ({ ...cost, cpuS: cost.cpuS - (before[index]?.cpuS ?? NaN) })) as [NodeCost, NodeCost]
    return { seconds: end - start, stdout: lines.join('\n').trim(), coordinator, worker }
  }

  /** Limits the link to 1 Gbit/s meanwhile. */
  async onGigabitLink(roundTripMs: number, work: () => Promise<void>): Promise<void> {
    const { machines } = this
    const namespaces = ENDS.map(([name]) => machines.internet.of(name))
    const args = [join(import.meta.dirname, 'delay.py'), String(roundTripMs / 2), ...namespaces]
    const link = roundTripMs === 0 ? undefined : spawn('python3', args, { stdio: ['pipe', 'pipe', 'inherit'] })
    const device = link === undefined ? 'eth' : 'delayed'
    try {
      if (link !== undefined) await once(link.stdout, 'data')
      for (const [from, to] of ENDS) {
        this.#asRoot(from, `tc qdisc add dev ${device} root tbf rate 1gbit burst 1mb latency 20ms`)
        this.#asRoot(from, `ip route replace ${machines.ipOf(to)} dev ${device} src ${machines.ipOf(from)}`)
      }
      await work()
      for (const [name] of ENDS) this.#asRoot(name, `tc qdisc del dev ${device} root`)
    } finally {
      link?.stdin.end()
      if (link?.exitCode === null) await once(link, 'exit')
    }
  }

  async close(): Promise<void> {
    await this.machines.run('kill $(cat sshd.pid)', { on: 'desktop' })
    await this.machines.close()
  }

  #asRoot(name: string, line: string): void {
    const [program = '', ...args] = [...this.machines.internet.on(name), ...line.split(' ')]
    execFileSync(program, args)
  }

  /** conda-forge's server, because Debian's package would start one for the whole machine. */
  async startSsh(): Promise<void> {
    const { machines } = this
    const [prefix, dir] = [join(realpathSync(CACHE), 'openssh'), machines.path('../ssh')]
    if (!existsSync(prefix))
      execFileSync('micromamba', ['create', '--yes', '--prefix', prefix, '--channel', 'conda-forge', ...PROGRAMS])
    execFileSync('cp', ['-a', prefix, dir])
    execFileSync('chown', [`--reference=${machines.path()}`, dir])
    const address = machines.ipOf('desktop')
    const script = String.raw`cd ${dir}
      ssh-keygen -q -t ed25519 -N '' -f key
      echo "* $(cat key.pub)" >known
      printf '%s\n' 'HostName ${address}' 'Port 2222' 'User bench' \
        'IdentityFile ${dir}/key' 'UserKnownHostsFile ${dir}/known' >config
      printf '%s\n' 'ListenAddress ${address}:2222' 'HostKey ${dir}/key' 'AuthorizedKeysFile ${dir}/key.pub' \
        "PidFile $HOME/sshd.pid" 'StrictModes no' 'SshdSessionPath ${dir}/libexec/sshd-session' \
        'SshdAuthPath ${dir}/libexec/sshd-auth' >sshd_config
      echo "bench:*:$(id -u):$(id -g)::$HOME:/bin/sh" >passwd
      bwrap --dev-bind / / --ro-bind passwd /etc/passwd ${dir}/bin/sshd -f ${dir}/sshd_config -E ${dir}/log`
    await machines.output(script, { on: 'desktop' })
    await until(async () => existsSync(machines.path('../desktop/sshd.pid')))
  }
}

function costOf(pid: number): NodeCost {
  if (pid === 0) return { cpuS: NaN, peakMiB: NaN }
  const [user = NaN, system = NaN] = (readFileSync(`/proc/${pid}/stat`, 'utf8').split(') ')[1] ?? '')
    .split(' ')
    .slice(11)
    .map(Number)
  const peakKiB = Number(/VmHWM:\s*(\d+)/.exec(readFileSync(`/proc/${pid}/status`, 'utf8'))?.[1])
  return { cpuS: (user + system) / TICKS_PER_S, peakMiB: peakKiB / 1024 }
}
