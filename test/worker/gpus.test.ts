import { expect, it } from 'vitest'
import { offerForJob, slotQuotas } from '../../src/commands/scheduler/placement.ts'
import { JobMachine } from '../../src/commands/scheduler/task.ts'
import type { Announce } from '../../src/protocol/control.ts'
import { offeredResources, whyIneligible } from '../../src/worker/eligibility.ts'
import { announceOf, Bench, JOB } from './bench.ts'

it.each([
  [{}, 'other', ['T4'], undefined],
  [{ ownerOnly: true }, 'own', ['T4'], undefined],
  [{ ownerOnly: true }, 'other', [], 'GPU_MISSING'],
  [{ obstacle: 'no driver' }, 'own', ['T4'], 'GPU_MISSING'],
  [{ obstacle: 'no driver' }, 'other', [], 'GPU_MISSING']
])('with container limits %j, offers an %s coordinator %j and answers %s', (containerGpus, peer, models, code) => {
  const { state: base } = new Bench()
  const gpus = [{ model: 'T4', vramMiB: 0, driver: '550' }]
  const state = {
    ...base,
    config: { ...base.config, own: new Set(['own']) },
    offered: { ...base.offered, platforms: ['host', 'docker'], containerGpus },
    machine: { ...base.machine, hardware: { ...base.machine.hardware, gpus } }
  }
  const job = announceOf(JOB)
  const announce = { ...job, requirements: { ...job.requirements, platform: 'docker', gpuCount: 1 } } as Announce
  expect(offeredResources(state, peer).gpus).toEqual(models)
  expect(whyIneligible(state, peer, announce, 0)?.code).toBe(code)
})

it.each([
  [{ gpus: 1 }, [2, 4, 0]],
  [{ gpus: 2 }, [1, 4, 0]],
  [{ gpus: 1, parallel: 100 }, [2, 8, 0]],
  [{ gpus: 0.6 }, [2, 4, 0]],
  [{ gpus: 0.1, parallel: 1000 }, [20, 80, 0]],
  [{}, [4, 4, 4]]
])('for commands with %j, four slots with 2, 8 and withheld GPUs run %j at a time', (needs, quotas) => {
  const spec = { name: 'test', cwd: '/', env: {}, ...needs }
  const machines = [2, 8, 4].map((gpus, i) => {
    const offer = { name: '', slots: 4, memoryMiB: 4096, isSuspended: false, withholdsGpus: i === 2 }
    return Object.assign(new JobMachine(`${i}`, offerForJob(offer, spec), 0), { state: 'ready', gpus })
  })
  expect(machines.map(machine => slotQuotas(machines, spec, 0).get(machine) ?? 0)).toEqual(quotas)
})

it.each([
  [{ gpuCount: 1 }, 2],
  [{ gpuCount: 2 }, 1],
  [{ gpus: ['share=0.25'] }, 8],
  [{ gpus: ['T4 share=0.25'] }, 4],
  [{ gpus: ['>=8GiB share=0.1'] }, 7],
  [{}, 16]
])('for tasks with %j, 16 slots with a T4 and an A100 bid for %i at a time', (needs, slots) => {
  const bench = new Bench(16)
  const { state } = bench
  const gpus = [
    { model: 'T4', vramMiB: 16 * 1024, driver: '550' },
    { model: 'A100', vramMiB: 40 * 1024, driver: '550' }
  ]
  state.config = { ...state.config, own: new Set([bench.peer]) }
  Object.assign(state, { offered: { ...state.offered, platforms: [...state.offered.platforms, 'host'] } })
  state.machine = { ...state.machine, hardware: { ...state.machine.hardware, gpus } }
  bench.meet()
  const job = announceOf(JOB)
  const announce = { ...job, round: 2, requirements: { ...job.requirements, platform: 'host', ...needs } } as Announce
  expect(bench.say({ announce }).at(-1)?.bid?.slots).toBe(slots)
})
