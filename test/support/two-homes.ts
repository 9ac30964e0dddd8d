import { readFile } from 'node:fs/promises'
import { until } from './command.ts'
import { UserMachines } from './user-machines.ts'

export const COORDINATOR_PORT = 4600
export const WENT_DIRECT = 'left the relay for a direct route'
const RELAY_PORT = 4001
const HASH_APP = { name: 'hash', version: '1.0', platform: 'host', platform_config: { programs: ['sha256sum'] } }

/** `laptop` and `desktop` behind two NAT routers, and a public machine for a relay. No user is root. */
export class TwoHomes {
  readonly machines: UserMachines

  private constructor(machines: UserMachines) {
    this.machines = machines
  }

  static async make(): Promise<TwoHomes> {
    const machines = await UserMachines.make({ behindNat: true })
    await machines.addMachine('host1')
    return new TwoHomes(machines)
  }

  /** Returns the relay's address. It has no network key. */
  async startRelay(): Promise<string> {
    const options = `--relay --listen /ip4/0.0.0.0/tcp/${RELAY_PORT} --no-mdns --no-containers --output json`
    const relay = this.machines.start(`exec nightshift coordinator ${options} 2>relay.log`, { on: 'host1' })
    let printed = ''
    relay.stdout?.on('data', (part: Buffer) => (printed += part.toString()))
    await until(() => Promise.resolve(printed.includes('"ready"')), 120_000)
    return `${this.machines.ipOf('host1')}:${RELAY_PORT}`
  }

  /** Runs `up` without a worker on `laptop`, and returns its join code. */
  async up(options: string): Promise<string> {
    const printed = await this.machines.output(`nightshift up --no-worker ${options} --output json`)
    return (JSON.parse(printed) as { join: { code: string } }).join.code
  }

  async join(code: string): Promise<void> {
    await this.machines.output(`echo ${code} | nightshift join - --name desktop`, { on: 'desktop' })
  }

  /** Writes `input.bin` on `laptop`, and returns its SHA-256. */
  async makeInput(mib: number): Promise<string> {
    return await this.machines.output(`head -c ${mib}M /dev/urandom > input.bin; sha256sum < input.bin`)
  }

  /** Hashes `input.bin` as one chunk on `desktop`. */
  async hashRemotely(): Promise<{ readonly hash: string; readonly jobId: string }> {
    const printed = await this.machines.output(`
      rm -rf result; mkdir -p hash/app
      echo '${JSON.stringify(HASH_APP)}' > hash/manifest.json
      echo 'sha256sum < "$TASK_DIR/data.bin" > "$TASK_RESULTS_DIR/hash"' > hash/app/main.sh
      NIGHTSHIFT_TRUSTED_FOLDERS=$PWD/hash nightshift job run --app hash --input input.bin --out result --overwrite 2>&1`)
    const hash = await readFile(this.machines.path('result/hash'), 'utf8')
    return { hash, jobId: /\bj-\w{16}/.exec(printed)?.[0] ?? '' }
  }

  /** The bytes that have reached the relay's machine. */
  async relayed(): Promise<number> {
    return await this.machines.internet.received('host1')
  }

  async workerLog(): Promise<string> {
    return await readFile(this.machines.path('../desktop/.local/share/nightshift/worker/node.log'), 'utf8')
  }

  async waitForWorkerLog(text: string): Promise<void> {
    await until(async () => (await this.workerLog()).includes(text), 240_000).catch(async () => {
      const coordinatorLog = await readFile(this.machines.path('.local/share/nightshift/coordinator/node.log'), 'utf8')
      throw new Error(
        `no "${text}" in the worker's log:\n${await this.workerLog()}\nThe coordinator's:\n${coordinatorLog}`
      )
    })
  }

  async close(): Promise<void> {
    await this.machines.close()
  }
}
