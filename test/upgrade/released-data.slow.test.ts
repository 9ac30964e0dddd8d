import { once } from 'node:events'
import { readFile } from 'node:fs/promises'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { join } from 'node:path'
import { expect, it, onTestFinished } from 'vitest'
import { Api, ended, type StartedNode, startNode } from '../support/nodes.ts'
import { NODES, unpackFixture } from './fixture.ts'
import { cliOf, environmentIn, RELEASES, ROOT } from './releases.ts'
import { readRecords, schemaViolations } from './stored-records.ts'
import { parseByc } from '../../src/model/bytechip.ts'

const WAIT_MS = 300_000

it.each(RELEASES)('nodes go on with the data of release $commit', async ({ commit }) => {
  const { dir, expected } = await unpackFixture(commit)
  const { answers, jobs, peers, apiKey } = expected
  const cli = cliOf(ROOT, dir)
  const read = async (name: string): Promise<string> => await readFile(join(dir, name), 'utf8')
  const expectSame = async (line: string) => expect.soft(await cli(line), line).toMatchObject(answers[line] as object)
  const nodes: StartedNode[] = []
  const stopAll = async (): Promise<void> => {
    await Promise.all(nodes.map(async node => await node.stop('SIGKILL')))
  }
  onTestFinished(stopAll)
  // jobs and unpaid results expire, so the nodes' clock is set to an hour after the fixture was made
  const shiftMs = Number(answers[`job describe ${jobs.failed} --data coordinator`].endedAt) + 3_600_000 - Date.now()
  const clock = `const now = Date.now; Date.now = () => now() + ${shiftMs}`
  const env = {
    ...environmentIn(join(dir, 'home')),
    NODE_OPTIONS: `--import=data:text/javascript,${encodeURIComponent(clock)}`
  }
  const start = async (name: string, ...args: string[]): Promise<StartedNode> => {
    const role = name === 'coordinator' ? name : 'worker'
    const node = await startNode(role, join(dir, name), ['--no-containers', ...args], env)
    nodes.push(node)
    expect(node.peerId).toBe(peers[name])
    return node
  }

  // before the migration
  await expectSame('ledger verify --data coordinator')
  await expectSame('ledger verify --data worker-1')

  const coordinator = await start('coordinator', '--allow-inner-sources')
  const api = await Api.of(coordinator.dataDir)
  // workers may be paid as soon as it starts
  const ofUsers = ({ accounts }: any) => (accounts as { id: string }[]).filter(({ id }) => /^(user:|mint)/.test(id))
  const balance = 'wallet balance --data coordinator'
  // Since 0.4, the holds of running chunks grow with the clock, which moves the owner's funds into escrow.
  const [found, released] = [await cli(balance), answers[balance]]
  if (['7e27023', '2ca80cbd', '1d3daaf0'].includes(commit)) expect(ofUsers(found)).toMatchObject(ofUsers(released))
  else {
    const others = (answer: any) => ofUsers(answer).filter(({ id }) => id !== 'user:local')
    const owners = [found, released].map(({ accounts }) =>
      (accounts as { id: string; balance: string }[]).filter(({ id }) => /^(user:local|escrow:)/.test(id))
    )
    const [now = 0, before = 0] = owners.map(own => Number(own.reduce((sum, it) => sum + parseByc(it.balance), 0n)))
    expect(others(found)).toMatchObject(others(released))
    // each balance is rounded to nine decimals, which are 3.6 units
    expect(Math.abs(now - before)).toBeLessThanOrEqual(2 * owners.flat().length)
  }
  for (const id of [jobs.finished, jobs.failed]) {
    const { state, chunks, cost, executions, receipt, createdAt } = answers[`job describe ${id} --data coordinator`]
    expect(await api.job(id)).toMatchObject({ state, chunks, cost, executions, receipt, createdAt })
    // nothing shows that its output was fetched
    expect(await api.job(id)).not.toHaveProperty('removedAt')
  }
  if (apiKey !== undefined) {
    for (const noun of ['secret', 'template', 'wallet coupon']) await expectSame(`${noun} list --data coordinator`)
    expect(await api.as(apiKey).request('GET', '/v1/computing/jobs')).toMatchObject({ status: 200 })
    expect(await authorizationSentBy(cli)).toBe(`Basic ${btoa('ada:fixture-password')}`)
  }

  for (const name of ['worker-1', 'worker-2'])
    await start(name, '--peer', coordinator.addresses[0] ?? '', '--slots', '1')
  // the profile "local" would ignore its owner
  await start('worker-3', '--peer', coordinator.addresses[0] ?? '', '--profile', 'always')
  expect
    .soft(await cli('status --data worker-3'))
    .toMatchObject({ reason: { code: 'OWNER_PAUSED' }, rules: { inUse: { cpu: 25 } } })
  const resumed = await api.waitFor(jobs.unfinished, job => job.receipt !== undefined, WAIT_MS)
  expect(resumed).toMatchObject({ state: 'COMPLETED', strikes: 0 })
  const byTag = await api.submit({ name: 'new', app: 'copy', config: { replicas: 1 } })
  expect(await api.waitFor(byTag.id as string, ended, WAIT_MS)).toMatchObject({ state: 'COMPLETED' })

  for (const name of ['finished', 'unfinished'] as const) {
    await cli(`job get ${jobs[name]} --out got-${name} --data coordinator`)
    expect(await read(`got-${name}/outputs/result`)).toBe(await read(`${name}.txt`))
  }
  expect(await read('got-finished/receipt.json')).toBe(await read('finished/receipt.json'))
  expect(await cli('receipt verify got-unfinished/receipt.json')).toMatchObject({ ok: true })
  expect(JSON.stringify(await api.call('GET', `/v1/computing/jobs/${jobs.failed}/logs`))).toContain('!bad')
  await expect
    .poll(async () => (await api.call('GET', '/v1/wallet/workers')).workers as unknown, {
      timeout: 120_000,
      interval: 200
    })
    .toSatisfy((accounts: { paid: string; acknowledged: string }[]) =>
      accounts.every(it => it.paid === it.acknowledged)
    )

  await stopAll()
  expect(await cli('ledger verify --data coordinator')).toMatchObject({ ok: true })
  for (const name of NODES) expect.soft(schemaViolations(await readRecords(join(dir, name, 'state'))), name).toEqual([])
})

/** The header with which the coordinator presents the stored secret to a web server. */
async function authorizationSentBy(cli: (line: string) => Promise<unknown>): Promise<string | undefined> {
  let authorization: string | undefined
  const server = createServer((request, response) => {
    authorization = request.headers.authorization
    response.end('data')
  }).listen(0, '127.0.0.1')
  onTestFinished(() => void server.close())
  await once(server, 'listening')
  const { port } = server.address() as AddressInfo
  await cli(`datasource test http://127.0.0.1:${port}/data --secret login --data coordinator`)
  return authorization
}
