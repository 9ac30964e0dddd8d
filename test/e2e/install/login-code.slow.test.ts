import { afterAll, beforeAll, expect, it } from 'vitest'
import { UserMachines } from '../../support/user-machines.ts'

// `laptop` runs the coordinator of a private network. `desktop` joins it, and later logs in.

const DESKTOP = { on: 'desktop' } as const
let machines: UserMachines

async function errorCode(command: string, on: 'laptop' | 'desktop'): Promise<string | undefined> {
  const { stdout } = await machines.run(`${command} --output json`, { on })
  return (JSON.parse(stdout) as { error?: { code: string } }).error?.code
}

async function codeFrom(command: string): Promise<string> {
  return (JSON.parse(await machines.output(`nightshift ${command} --new --output json`)) as { code: string }).code
}

beforeAll(async () => {
  machines = await UserMachines.make()
  await machines.up()
  await machines.joinDesktop()
})
afterAll(async () => await machines.close())

it('gives a machine that has only joined no way to submit, and says so', async () => {
  expect(await errorCode(`nightshift login ${await codeFrom('join')}`, 'desktop')).toBe('NS_E_INVITATION')
  expect(await errorCode('nightshift job list', 'desktop')).toBe('NS_E_NO_COORDINATOR')
  const { stdout, stderr } = await machines.run('nightshift map echo ::: a', DESKTOP)
  expect(stdout).toBe('a\n')
  expect(stderr).toMatch(/only this machine.*login --new/)
})

it('opens neither end of a private network to volunteers', async () => {
  expect(await errorCode('nightshift invite', 'laptop')).toBe('NS_E_INVITATION')
  expect(await errorCode('nightshift lend', 'desktop')).toBe('NS_E_INVITATION')
})

it('logs in with one code and no certificate, for the CLI and for connect()', async () => {
  await machines.output(`echo ${await codeFrom('login')} | nightshift login -`, DESKTOP)
  const { code, stdout, stderr } = await machines.run('nightshift map -k echo ::: a b', DESKTOP)
  expect({ code, stdout }, stderr).toEqual({ code: 0, stdout: 'a\nb\n' })
  expect(stderr).toMatch(/environment variables stay behind/)
  const script = `
    const { connect } = await import(process.argv[1])
    console.log((await (await connect()).jobs.list({ limit: 1 }))[0].state)`
  const library = '"$(dirname "$(realpath "$(which nightshift)")")/../index.js"'
  expect(await machines.output(`node --input-type=module -e '${script}' ${library}`, DESKTOP)).toBe('COMPLETED\n')
})
