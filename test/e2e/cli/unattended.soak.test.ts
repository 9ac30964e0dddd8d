import { X509Certificate } from 'node:crypto'
import { once } from 'node:events'
import { appendFile, readFile, stat, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { connect } from 'node:tls'
import { expect, it, onTestFinished } from 'vitest'
import { selfSignedCertificate } from '../../support/certificate.ts'
import { freePort } from '../../support/data-servers.ts'
import { nodesOfEachTest } from '../../support/nodes-of-test.ts'
import { UserMachines } from '../../support/user-machines.ts'
import { settableClock } from '../../support/wrong-clock.ts'
import { cliOf, ROOT } from '../../upgrade/releases.ts'
import { LINE_BY_LINE, writeCopyApp } from '../../upgrade/copy-app.ts'
import { Api } from '../../support/nodes.ts'
import { submitNoops } from '../../support/wasm.ts'

const nodes = nodesOfEachTest()

type Json = Record<string, any>

async function servedAt(port: number): Promise<string> {
  const socket = connect({ host: '127.0.0.1', port, rejectUnauthorized: false })
  await once(socket, 'secureConnect')
  const { fingerprint256 } = socket.getPeerCertificate()
  socket.destroy()
  return fingerprint256
}

it('serves a renewed certificate on both ports, and warns of one near its end', async () => {
  const [cert, key] = [join(nodes.dir, 'cert.pem'), join(nodes.dir, 'key.pem')]
  const [first, second] = [selfSignedCertificate(), selfSignedCertificate()]
  for (const file of [cert, key]) await writeFile(file, first)
  const clock = settableClock(join(nodes.dir, 'clock'))
  // they last 30 days
  clock.setAhead(25 * 24 * 3_600_000)
  const port = await freePort()
  const flags = ['--api-listen', `127.0.0.1:${port}`, '--tls-cert', cert, '--tls-key', key]
  const node = await nodes.start('coordinator', 'c', flags, clock.env)
  await cliOf(ROOT, nodes.dir)('invite --web --data c')
  const pagePort = Number(/\/tcp\/(\d+)/.exec(node.addresses[0] ?? '')?.[1])
  const served = async () => [await servedAt(port), await servedAt(pagePort)]
  const twice = (pem: string) => Array<string>(2).fill(new X509Certificate(pem).fingerprint256)
  expect(await served()).toEqual(twice(first))
  expect(node.log()).toContain('the certificate expires')

  for (const file of [cert, key]) await writeFile(file, second)
  await expect.poll(served, { interval: 1000 }).toEqual(twice(second))
})

it('rotates the log of a running lab, and stops only that node with down --data', async () => {
  const machines = await UserMachines.make()
  onTestFinished(async () => await machines.close())
  await machines.up()
  await machines.output('nightshift invite --data public --name lab')
  const log = machines.path('public/node.log')
  const before = await readFile(log, 'utf8')
  await appendFile(log, 'x'.repeat(11 * 1024 ** 2))
  await expect.poll(async () => (await stat(log)).size).toBeLessThan(1024 ** 2)
  expect((await readFile(`${log}.old`, 'utf8')).startsWith(before)).toBe(true)

  const down = async () => JSON.parse(await machines.output('nightshift down --data public --output json')) as object
  expect([await down(), await down()]).toMatchObject([{ stopped: ['coordinator'] }, { stopped: [] }])
  expect(await readFile(log, 'utf8')).toMatch(/^[^\0]*stopping/)
  expect(await machines.pids()).toHaveLength(2)
})

it.each(['up', 'invite'])('remembers the options that %s was given, and restarts for new ones', async start => {
  const machines = await UserMachines.make()
  onTestFinished(async () => await machines.close())
  const json = async (line: string) =>
    JSON.parse((await machines.run(`nightshift ${line} --output json`)).stdout) as Json
  const refusesLoopback = async (): Promise<boolean> =>
    String((await json('datasource test http://127.0.0.1:9465/data')).error.remedy).includes('--allow-inner-sources')
  const servesMetrics = async (): Promise<boolean> =>
    (await machines.run('curl -fsS --noproxy "*" http://127.0.0.1:9464/metrics')).stdout.includes('nightshift_')
  const options = async () => [await refusesLoopback(), await servesMetrics()]
  await json(start)
  expect(await options()).toEqual([true, false])
  await json(`${start} --allow-inner-sources --metrics-port 9464`)
  expect(await options()).toEqual([false, true])

  await json('down')
  expect((await json(`${start} --tls-cert absent.pem --tls-key absent.pem`)).error.code).toBe('NS_E_CONFIG')
  await json(start)
  expect(await options()).toEqual([false, true])
  await json(`${start} --no-allow-inner-sources --metrics-port none`)
  expect(await options()).toEqual([true, false])
})

it("says in a plan when the funds end, and issues what the owner's jobs need with --auto-topup", async () => {
  const cli = cliOf(ROOT, nodes.dir)
  await writeCopyApp(join(nodes.dir, 'copy'))
  await writeFile(join(nodes.dir, 'lines'), 'a\n'.repeat(400))
  await writeFile(join(nodes.dir, 'few'), 'a\nb\n')
  const open = async (name: string, ...args: string[]) => {
    const { addresses, dataDir } = await nodes.start('coordinator', name, args)
    await nodes.start('worker', `${name}-worker`, ['--peer', addresses[0] ?? '', '--no-containers'])
    await expect.poll(async () => (await cli(`status --data ${name}`)).workers as number).toBe(1)
    return await Api.of(dataDir)
  }
  const job = `--app ./copy ${LINE_BY_LINE} --replicas 1`
  const plan = async (name: string) =>
    (await cli(`job plan ${job} --input lines --estimate 3600 --data ${name}`)) as Json
  await open('poor', '--opening-balance', '50')
  const { fundsEnd, price, eta } = await plan('poor')
  const share = 50 / Number(price.total.typical)
  expect(fundsEnd).toEqual({
    funds: '50',
    afterChunks: Math.floor(400 * share),
    afterMs: Math.round(eta.p50Ms * share)
  })

  const api = await open('issuing', '--opening-balance', '0.000000001', '--auto-topup')
  expect(await plan('issuing')).not.toHaveProperty('fundsEnd')
  const { id } = await cli(`job run ${job} --input few --out out --overwrite --data issuing`)
  expect(Number((await api.job(id as string)).cost)).toBeGreaterThan(1e-9)
  await api.call('POST', '/v1/auth/users', { id: 'ana' })
  const member = api.as((await api.call('POST', '/v1/auth/api_key', { name: 'key', userId: 'ana' })).apiKey as string)
  await expect(submitNoops(member, 1)).rejects.toThrow('NS_E_FUNDS')
})

it("withdraws a volunteer's names when it leaves, and erases those of one that has vanished", async () => {
  const machines = await UserMachines.make()
  onTestFinished(async () => await machines.close())
  const json = async (line: string, on: 'laptop' | 'desktop' = 'laptop') =>
    JSON.parse(await machines.output(`nightshift ${line} --output json`, { on })) as Json
  const { invitation, link } = await json('invite --web --auto-topup')
  const page = async () => JSON.parse(await machines.output(`curl -fsS --noproxy "*" ${link}lab.json`)) as Json
  const lend = async () => await json(`lend ${invitation} --public-name Ada --team Owls`, 'desktop')
  const named = { contributors: [{ name: 'Ada' }], teams: [{ name: 'Owls' }], results: 1 }
  await json('config set profile always', 'desktop')
  await lend()
  await writeCopyApp(machines.path('copy'))
  await machines.output(
    'NIGHTSHIFT_TRUSTED_FOLDERS=$PWD/copy nightshift job run --app ./copy --replicas 1 --out out --overwrite'
  )
  await expect.poll(page).toMatchObject(named)
  await json(`lend remove ${(await json('status')).peerId}`, 'desktop')
  await expect.poll(page).toMatchObject({ contributors: [], teams: [], results: 1 })

  await lend()
  await expect.poll(page).toMatchObject(named)
  await json('down', 'desktop')
  expect(await json('page hide ADA --erase')).toMatchObject({ hidden: [] })
  await expect.poll(page).toMatchObject({ ...named, contributors: [] })
  const [worker] = (await json('node list')).nodes
  expect([worker.name, Number(worker.earned) > 0]).toEqual(['', true])
})
