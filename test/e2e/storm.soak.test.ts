import { describe, expect, it } from 'vitest'
import { SeededRandom } from '../simulation/random.ts'
import { crashRig } from '../support/crash.ts'
import { Api, ended, type StartedNode } from '../support/nodes.ts'
import { SOAK, TEST_SEED } from '../support/full.ts'

describe('a storm', () => {
  const JOBS = 20
  const KILLS = 200
  const MIN_KILLS = 40
  it(`up to ${KILLS} kills over ${JOBS} jobs lose nothing, pay nothing twice, and the balance is exact`, async () => {
    const seed = TEST_SEED
    console.log(`seed ${seed} (NIGHTSHIFT_SEED replays its choices)`)
    const random = new SeededRandom(seed)
    const rig = await crashRig()
    try {
      let coordinator = await rig.start('coordinator', 'c')
      const dial = coordinator.addresses.flatMap(address => ['--peer', address])
      const flags = [...dial, '--slots', '1', '--faults', '{"slowMs":100}']
      const workers = new Map<string, StartedNode>()
      for (const name of ['w1', 'w2', 'w3']) workers.set(name, await rig.start('worker', name, flags))
      let api = await Api.of(coordinator.dataDir)
      const ids: string[] = []
      for (let i = 0; i < JOBS; i++) ids.push((await rig.submit(api)) ?? '')
      const isRunning = async (): Promise<boolean> => {
        for (const id of ids.toReversed()) if (!ended((await api.job(id)) as { state: string })) return true
        return false
      }
      // only a soak run goes on killing idle nodes
      let kills = 0
      for (; kills < KILLS && (SOAK || kills < MIN_KILLS || (await isRunning())); kills++) {
        await new Promise(resolve => {
          setTimeout(resolve, 200 + random.fraction() * 1500)
        })
        const who = random.fraction()
        if (who < 0.4) {
          await coordinator.stop('SIGKILL')
          coordinator = await rig.start('coordinator', 'c')
          api = await Api.of(coordinator.dataDir)
        } else {
          const name = ['w1', 'w2', 'w3'][Math.floor(random.fraction() * 3)] ?? 'w1'
          await workers.get(name)?.stop('SIGKILL')
          workers.set(name, await rig.start('worker', name, flags))
        }
      }
      console.log(`${kills} kills`)
      for (const id of ids) await rig.expectRight(api, id)
      const { accounts } = (await api.call('GET', '/v1/wallet/accounts')) as {
        accounts: { balance: string; pending: string }[]
      }
      expect(accounts.reduce((sum, { balance }) => sum + Number(balance), 0)).toBeCloseTo(0, 6)
      for (const { pending } of accounts) expect(pending).toBe('0')
    } catch (error) {
      console.log(rig.tails())
      throw error
    } finally {
      await rig.close()
    }
  }, 3_600_000)
})
