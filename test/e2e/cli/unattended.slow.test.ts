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

const nodes = nodesOfEachTest()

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
