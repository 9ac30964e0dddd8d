import { ABSENCES, beAbsent } from './absences.ts'
import { NO_MESSAGE_FAULTS } from './network.ts'
import type { TurnCrashPoint } from './process.ts'
import type { FaultPlan } from './scenario.ts'
import type { World } from './world.ts'

type Node = World['workers'][number] | World['coordinators'][number]

const DEATHS: readonly TurnCrashPoint[] = ['now', 'before-write', 'after-write', 'half-spoken']

/** Schedules all faults of the fault phase. */
export function scheduleFaults(world: World, problems: FaultPlan, forMs: number): void {
  const { dice, network } = world
  network.weather = problems.weather
  const repeatAtRandom = (times: number, what: () => void): void => {
    for (let i = 0; i < times; i++) world.after(dice.whole(0, forMs), what)
  }
  const anyNode = (): Node => (dice.chance(0.5) ? dice.pick(world.coordinators) : dice.pick(world.workers))
  repeatAtRandom(problems.crashes, () => {
    anyNode().kill(dice.pick(DEATHS))
  })
  repeatAtRandom(problems.pauses, () => {
    anyNode().pause(dice.pick([2000, 15_000, 45_000]))
  })
  repeatAtRandom(problems.clockJumps, () => {
    const node = anyNode()
    node.clockOffset += dice.pick([-3_600_000, -5000, 5000, 60_000, 1_200_000, 3_600_000])
    note(world, `the clock of ${node.name} is ${node.clockOffset} ms off`)
  })
  repeatAtRandom(problems.slowDisks, () => {
    disk(world, anyNode(), 'slow', dice.whole(1000, 20_000))
  })
  repeatAtRandom(problems.brokenDisks, () => {
    disk(world, anyNode(), dice.pick(['full', 'fsync']), dice.whole(100, 10_000))
  })
  repeatAtRandom(problems.partitions, () => {
    partition(world, dice.whole(500, 30_000))
  })
  repeatAtRandom(problems.absences ?? 0, () => {
    beAbsent(dice.pick(world.workers), dice.pick(ABSENCES), dice.whole(12_000, 90_000))
  })
  world.damagesCheckpoints = true
  repeatAtRandom(problems.drains, () => {
    const worker = dice.pick(world.workers)
    if (!worker.alive) return
    note(world, `${worker.name} drains`)
    worker.post({ kind: 'drain' })
    const { life } = worker
    world.after(dice.whole(100, 20_000), () => {
      if (worker.life === life) worker.crash('drained')
    })
  })
}

/** Ends fault injection for nodes, network and disks. Attackers stay active. */
export function stopFaults(world: World): void {
  world.calm = true
  world.network.weather = NO_MESSAGE_FAULTS
  world.network.unblockAll()
  for (const node of [...world.coordinators, ...world.workers]) {
    node.disk.state = 'fast'
    node.spare()
  }
}

function disk(world: World, node: Node, state: 'slow' | 'full' | 'fsync', ms: number): void {
  note(world, `the disk of ${node.name} is ${state}`)
  node.disk.state = state
  world.after(ms, () => {
    if (node.disk.state === state) node.disk.state = 'fast'
  })
}

/** Partitions the network: one way, both ways, or by isolating one node. */
function partition(world: World, ms: number): void {
  const { dice, network } = world
  const why = `partition of event ${world.events}`
  const shape = dice.pick(['one-way', 'full', 'island'] as const)
  const island = dice.pick([...world.workers, ...world.coordinators]).name
  note(world, `${shape} partition for ${ms} ms`)
  for (const coordinator of world.coordinators) {
    for (const worker of world.workers) {
      const apart = shape === 'island' ? worker.name === island || coordinator.name === island : dice.chance(0.5)
      if (!apart) continue
      if (shape !== 'one-way' || dice.chance(0.5)) network.block(coordinator.name, worker.name, why)
      if (shape !== 'one-way' || dice.chance(0.5)) network.block(worker.name, coordinator.name, why)
    }
  }
  world.after(ms, () => {
    network.unblock(why)
  })
}

function note(world: World, text: string): void {
  world.trace.add(`${world.now} ${text}`)
}
