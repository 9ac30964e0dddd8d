import { readdirSync } from 'node:fs'
import { writeFile } from 'node:fs/promises'
import { expect, vi } from 'vitest'
import { tryReadText } from '../../../src/util/try-read.ts'
import type { CoordinatorAccount } from '../../../src/worker/reports.ts'
import { archiveOf, busyboxLayer, makeImage, tar } from '../../containers/support/image.ts'
import { until } from '../../support/command.ts'
import { UserMachines } from '../../support/user-machines.ts'

export const VOLUNTEER = { on: 'host1' } as const

/** A lab and one volunteer, who has neither root nor Docker. */
export class Lab {
  readonly machines: UserMachines

  private constructor(machines: UserMachines) {
    this.machines = machines
  }

  static async open(): Promise<Lab> {
    const lab = new Lab(await UserMachines.make())
    await lab.machines.addMachine(VOLUNTEER.on)
    const { invitation } = await lab.json<{ invitation: string }>('invite --name Lab')
    // the default profile would pause under the load of other tests
    const lend = `nightshift config set profile always nice 0; nightshift lend ${invitation} --containers-of-others`
    await lab.machines.output(lend, VOLUNTEER)
    return lab
  }

  async json<T>(command: string, options = {}): Promise<T> {
    return JSON.parse(await this.machines.output(`nightshift ${command} --output json`, options)) as T
  }

  /** @param applets BusyBox's programs beyond those of `busyboxLayer` */
  async importBusybox(name: string, applets: readonly string[]): Promise<void> {
    const links = applets.map(applet => ({ name: `bin/${applet}`, type: 'symlink' as const, linkname: 'busybox' }))
    const image = makeImage([await busyboxLayer(), await tar(links)])
    await writeFile(this.machines.path('box.tar'), await archiveOf(image, name), { mode: 0o644 })
    await this.machines.output(`nightshift image import box.tar --name ${name}`)
  }

  /** A script that writes an app and approves it. */
  app(name: string, entrypoint: string, script: string, manifest: object): string {
    return `mkdir -p ${name}/app; export NIGHTSHIFT_TRUSTED_FOLDERS=$PWD/${name}
      echo '${JSON.stringify({ name, version: '1.0', entrypoint, ...manifest })}' > ${name}/manifest.json
      cat > ${name}/app/${entrypoint} <<'END'\n${script}\nEND`
  }

  async earned(): Promise<number> {
    const { coordinators } = await this.json<{ coordinators: CoordinatorAccount[] }>('wallet peers', VOLUNTEER)
    return coordinators.reduce((sum, { receipted }) => sum + Number(receipted), 0)
  }

  async expectPaid(earnedBefore: number): Promise<void> {
    await vi.waitFor(async () => expect(await this.earned()).toBeGreaterThan(earnedBefore))
  }

  /** Waits for a process with such an argument, and returns the match. */
  async seeProcess(argument: RegExp): Promise<string> {
    const find = (): string | undefined =>
      readdirSync('/proc')
        .flatMap(pid => (/^\d+$/.test(pid) ? (tryReadText(`/proc/${pid}/cmdline`) ?? '').split('\0') : []))
        .find(word => argument.test(word))
    return await vi.waitUntil(find, { timeout: 240_000, interval: 100 })
  }

  /** Kills the volunteer's worker as a power cut would, and starts it again. */
  async crashVolunteer(): Promise<void> {
    const pids = await this.machines.pids('worker')
    expect(pids).toHaveLength(1)
    for (const pid of pids) process.kill(pid, 'SIGKILL')
    await until(async () => (await this.machines.pids('worker')).length === 0)
    await this.machines.output('nightshift lend', VOLUNTEER)
  }
}
