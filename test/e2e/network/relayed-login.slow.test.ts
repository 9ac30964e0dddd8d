import { expect, it, onTestFinished, vi } from 'vitest'
import type { WorkerStatus } from '../../../src/worker/reports.ts'
import { whyNoNetworks } from '../../support/netns.ts'
import { UserMachines } from '../../support/user-machines.ts'

const LAB = { on: 'host1' } as const
const VOLUNTEER = { on: 'host2' } as const

it.runIf((await whyNoNetworks()) === undefined)('lends and logs in to a lab behind NAT, through a relay', async () => {
  const machines = await UserMachines.make()
  onTestFinished(async () => await machines.close())
  for (const { on } of [LAB, VOLUNTEER]) await machines.addMachine(on, { behindNat: true })
  const json = async <T>(command: string, where: typeof LAB | typeof VOLUNTEER): Promise<T> =>
    JSON.parse(await machines.output(`nightshift ${command} --output json`, where)) as T

  machines.start('exec nightshift coordinator --relay --no-containers >relay.log 2>&1')
  const relay = `${machines.ipOf('laptop')}:4600`
  machines.start(`exec nightshift coordinator --peer ${relay} --no-containers >lab.log 2>&1`, LAB)
  await vi.waitFor(
    async () => expect((await json<{ addresses: string[] }>('status', LAB)).addresses.join()).toContain('/p2p-circuit'),
    { interval: 2000 }
  )
  const { invitation } = await json<{ invitation: string }>('invite --name "Home lab"', LAB)

  const { worker } = await json<{ worker: WorkerStatus }>(`lend ${invitation}`, VOLUNTEER)
  // The relay is a coordinator too, and gets nothing.
  const served = worker.coordinators.filter(({ admitted }) => admitted)
  expect(served.map(({ peer }) => worker.coordinatorNames?.[peer])).toEqual(['Home lab'])
  const { user } = await json<{ user: string }>(`login ${invitation}`, VOLUNTEER)
  await machines.output(`nightshift wallet topup 3 --user ${user}`, LAB)
  expect(await json('wallet balance', VOLUNTEER)).toMatchObject({ availableBalance: 3 })
})
