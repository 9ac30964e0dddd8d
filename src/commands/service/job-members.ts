import { setTimeout as delay } from 'node:timers/promises'
import type { RunningOutput } from '../../model/command.ts'
import type { ChannelToWorker, CoordinatorJobMessage } from '../../protocol/commands.ts'
import { deadline } from '../../util/deadline.ts'
import type { JobMachine } from '../scheduler/task.ts'
import type { JobMember } from './job-member.ts'

const IDLE_POLL_MS = 20

export class JobMembers {
  readonly #byChannel = new Map<ChannelToWorker, JobMember>()
  readonly #byMachine = new Map<JobMachine, JobMember>()

  get channels(): Iterable<ChannelToWorker> {
    return this.#byChannel.keys()
  }

  get(channel: ChannelToWorker): JobMember | undefined {
    return this.#byChannel.get(channel)
  }

  of(machine: JobMachine): JobMember | undefined {
    return this.#byMachine.get(machine)
  }

  ofPeer(peer: string): readonly [ChannelToWorker, JobMember] | undefined {
    return [...this.#byChannel].find(([, { machine }]) => machine.peer === peer)
  }

  add(channel: ChannelToWorker, member: JobMember): void {
    this.#byChannel.set(channel, member)
    this.#byMachine.set(member.machine, member)
  }

  remove(channel: ChannelToWorker): void {
    const member = this.#byChannel.get(channel)
    if (member === undefined) return
    this.#byChannel.delete(channel)
    this.#byMachine.delete(member.machine)
    member.close()
  }

  sendToAll(message: CoordinatorJobMessage): void {
    for (const { to } of this.#byChannel.values()) to.send(message)
  }

  async runningOutput(): Promise<RunningOutput[]> {
    const answers = await Promise.all([...this.#byChannel.values()].map(async member => await member.runningOutput()))
    return answers.flat().sort((a, b) => a.seq - b.seq)
  }

  /** Resolves once none of them holds a command, or when the time is up. */
  async untilIdle(maxMs: number): Promise<void> {
    const timeout = deadline(maxMs)
    while (!timeout.aborted && this.#byMachine.keys().some(({ assigned }) => assigned.size > 0))
      await delay(IDLE_POLL_MS)
  }

  close(): void {
    for (const channel of this.channels) this.remove(channel)
  }
}
