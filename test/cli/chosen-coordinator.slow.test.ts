import { once } from 'node:events'
import { mkdir, rm, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { afterAll, beforeAll, expect, it, onTestFinished } from 'vitest'
import { CommandFolder } from '../support/command.ts'
import { type LocalNetwork, localNetwork } from '../support/network.ts'

let lab: LocalNetwork
let key = ''
beforeAll(async () => {
  lab = await localNetwork(0)
  await lab.api.call('POST', '/v1/auth/users', { id: 'ada' })
  key = (await lab.api.call('POST', '/v1/auth/api_key', { name: 'laptop', userId: 'ada' })).apiKey
})
afterAll(async () => await lab.close())

async function loggedInMachine() {
  const machine = await CommandFolder.make()
  onTestFinished(async () => {
    await machine.run(['cluster', 'down', '--yes'])
    await machine.remove()
  })
  const succeed = async (args: readonly string[], input = ''): Promise<void> => {
    const { code, stderr } = await machine.run(args, input)
    expect(code, stderr).toBe(0)
  }
  await succeed(['login', lab.coordinator.apiUrl], key)
  /** The user that commands run as, which is `ada` at the lab, or else their error. */
  const target = async (): Promise<unknown> => {
    const { user, error } = JSON.parse((await machine.run(['auth', '--output', 'json'])).stdout)
    return user ?? error
  }
  return { machine, succeed, target }
}

const stopped = (command: string) => ({ code: 'NS_E_NO_COORDINATOR', remedy: expect.stringContaining(`"${command}"`) })

it('uses the coordinator that was chosen last, and no other while that one is down', async () => {
  const { succeed, target } = await loggedInMachine()
  expect(await target()).toBe('ada')
  await succeed(['cluster', 'up', '--workers', '1'])
  expect(await target()).toBe('local')
  await succeed(['login'])
  expect(await target()).toBe('ada')
  await succeed(['cluster', 'stop'])
  await succeed(['cluster', 'up'])
  await succeed(['cluster', 'stop'])
  expect(await target()).toMatchObject(stopped('nightshift cluster up'))
})

it('names the command that starts a coordinator that was killed', async () => {
  const { machine, target } = await loggedInMachine()
  const options = '--listen /ip4/127.0.0.1/tcp/0 --profile local --api-port 0 --no-mdns --no-containers --output json'
  const coordinator = machine.start(['coordinator', ...options.split(' ')])
  onTestFinished(() => void coordinator.kill('SIGKILL'))
  await once(coordinator.stdout ?? coordinator, 'data')
  expect(await target()).toBe('local')
  coordinator.kill('SIGKILL')
  await once(coordinator, 'exit')
  expect(await target()).toMatchObject(stopped('nightshift up'))
})

it('does not guess between a login and a stopped coordinator on a machine of an earlier release', async () => {
  const { machine, target } = await loggedInMachine()
  await rm(join(machine.dir, 'data/chosen-coordinator'), { force: true })
  await mkdir(join(machine.dir, 'data/coordinator'), { recursive: true })
  await writeFile(join(machine.dir, 'data/coordinator/identity.key'), '')
  expect(await target()).toMatchObject(stopped('nightshift up'))
})
