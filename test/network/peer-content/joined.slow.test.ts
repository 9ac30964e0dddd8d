import { createHash, randomBytes } from 'node:crypto'
import { join } from 'node:path'
import { afterAll, beforeAll, expect, it } from 'vitest'
import { MIB } from '../../../src/model/units.ts'
import { ROUTES } from '../../commands/cluster.ts'
import { PERL_RUNNER, perlRequest } from '../../commands/perl-runner.ts'
import { BARRIER, JoinedPool } from './joined-pool.ts'

const BYTES = 4 * MIB

let pool: JoinedPool
beforeAll(async () => {
  // a timeout on a busy machine would add a copy from the coordinator
  pool = await JoinedPool.make({ NIGHTSHIFT_PEER_TIMEOUT_SCALE: '6' })
  for (let i = 0; i < 3; i++) await pool.add()
})
afterAll(async () => await pool.close())

it.each([{ files: 100, share: 'snapshot' }, { isNamed: true }])(
  'sends a project once for two joined machines: %o',
  async options => {
    expect((await pool.sendProject(BYTES, options)) / BYTES).toBeCloseTo(1, 0)
  }
)

it("sends an app's model once", async () => {
  expect((await pool.sendApp(BYTES)) / BYTES).toBeCloseTo(1, 0)
})

it('sends a shared value once', async () => {
  const api = await pool.internet.api('m0', join(pool.dir, 'm0/data/coordinator'))
  const cwd = (await pool.run('mktemp -d -p $PWD')).trim()
  const spec = { name: 'test', cwd, env: { PATH: '/usr/bin' }, persistent: PERL_RUNNER }
  const route = `${ROUTES}/${(await api.call('POST', ROUTES, { spec, commands: [], close: false })).id as string}`
  const value = randomBytes(BYTES)
  const hash = createHash('sha256').update(value).digest('hex')
  await api.call('PUT', `${route}/values/${hash}`, value)
  const requests = [1, 2, 3].map(seq => perlRequest(seq, `length value('${hash}') == ${BYTES} and system '${BARRIER}'`))
  const sent = await pool.bytesSentFor(async () => {
    await api.call('POST', `${route}/requests`, { requests })
    await api.call('POST', `${route}/tasks`, { commands: [], close: true })
    await api.call('GET', `${route}/events`)
  })
  expect(sent / BYTES).toBeCloseTo(1, 0)
})

it('falls back to the coordinator when a firewall separates the workers', async () => {
  for (const machine of [1, 2]) await pool.run('iptables -w -A INPUT -i eth ! -s 11.22.33.1 -j DROP', machine)
  expect((await pool.sendProject(BYTES, { files: 4 })) / BYTES).toBeCloseTo(2, 0)
})
