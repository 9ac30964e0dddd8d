import { execFileSync } from 'node:child_process'
import { once } from 'node:events'
import { existsSync } from 'node:fs'
import { writeFile } from 'node:fs/promises'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { join } from 'node:path'
import { json } from 'node:stream/consumers'
import { expect, it, onTestFinished } from 'vitest'
import { DAY_MS } from '../../../src/model/units.ts'
import { selfSignedCertificate } from '../../support/certificate.ts'
import { nightshift } from '../../support/command.ts'
import { nodesOfEachTest } from '../../support/nodes-of-test.ts'
import { Api } from '../../support/nodes.ts'
import { settableClock } from '../../support/wrong-clock.ts'
import { cliOf, ROOT } from '../../upgrade/releases.ts'
import { barriers, hasBrowser, openBrowser, openPage, signIn } from '../../support/browser.ts'

const PROMTOOL = join(ROOT, 'node_modules/.cache/nightshift/prometheus/usr/bin/promtool')
const nodes = nodesOfEachTest()

/** A coordinator whose certificate lasts 30 days. */
async function labAtDay(day: number) {
  const pem = join(nodes.dir, 'cert.pem')
  await writeFile(pem, selfSignedCertificate())
  const clock = settableClock(join(nodes.dir, 'clock'))
  clock.setAhead(day * DAY_MS)
  const flags = ['--tls-cert', pem, '--tls-key', pem, '--allow-inner-sources', '--no-containers']
  const start = async () => await nodes.start('coordinator', 'c', flags, clock.env)
  const node = await start()
  return { node, clock, start, api: await Api.of(node.dataDir), cli: cliOf(ROOT, nodes.dir) }
}

it('shows a problem in status and doctor, and tells the webhooks that ask of its beginning and end', async () => {
  const { node, clock, start, api, cli } = await labAtDay(25)
  const told: [string, string, string][] = []
  const receiver = createServer((request, response) => {
    void json(request).then(body => {
      const { type, data } = body as { type: string; data: { code: string } }
      if (data.code === 'CERTIFICATE_ENDS') told.push([request.url ?? '', type, data.code])
      response.end()
    })
  }).listen(0, '127.0.0.1')
  onTestFinished(() => void receiver.close())
  await once(receiver, 'listening')
  const url = `http://127.0.0.1:${(receiver.address() as AddressInfo).port}`
  await cli(`webhook add ${url}/jobs --data c`)
  await cli(`webhook add ${url}/problems --event problem.began --event problem.ended --data c`)

  const problem = expect.objectContaining({ code: 'CERTIFICATE_ENDS', severity: 'warning' })
  expect((await cli('status --data c')).problems).toContainEqual(problem)
  expect((await nightshift('status', '--data', node.dataDir)).stdout).toContain('CERTIFICATE_ENDS')
  const doctor = await nightshift('doctor', '--no-self-tests', '--data', node.dataDir, '--output', 'json')
  expect(JSON.parse(doctor.stdout).checks).toContainEqual(problem)

  await api.call('POST', '/v1/auth/users', { id: 'ana' })
  const member = api.as((await api.call('POST', '/v1/auth/api_key', { name: 'key', userId: 'ana' })).apiKey as string)
  expect(await member.call('GET', '/v1/computing/status')).not.toHaveProperty('problems')
  expect((await member.request('POST', '/v1/computing/webhooks', { url, events: ['problem.began'] })).status).toBe(403)

  // each start checks at once, and must not tell the same news again
  await node.stop()
  const second = await start()
  await expect.poll(() => told).toHaveLength(1)
  await second.stop()
  await (await start()).stop()
  clock.setAhead(0)
  await start()
  await expect.poll(() => told.at(-1)).toEqual(['/problems', 'problem.ended', 'CERTIFICATE_ENDS'])
  expect(told).toHaveLength(2)
})

it.runIf(hasBrowser)('shows a problem on the home page of the dashboard', async () => {
  const { node } = await labAtDay(25)
  const browser = await openBrowser()
  onTestFinished(async () => await browser.close())
  const { page } = await openPage(browser)
  await signIn(page, node.dataDir)
  await page.getByRole('link', { name: /certificate/ }).waitFor()
  expect(await barriers(page)).toEqual([])
})

it.runIf(existsSync(PROMTOOL)).each([
  [25, 'NightshiftWarning', 'warning'],
  [35, 'NightshiftBroken', 'critical']
])("has Prometheus alert on a coordinator's metrics of day %i: %s", async (day, alertname, severity) => {
  const { api } = await labAtDay(day)
  const metrics = (await api.call('GET', '/metrics')) as string
  const series = [...metrics.matchAll(/^(nightshift_coordinator_\S*CERTIFICATE\S*) (\S+)$/gm)]
  const input_series = [
    ...series.map(([, name, value]) => ({ series: name, values: `${value}x10 stale` })),
    { series: 'up{job="nightshift",instance="lab"}', values: '1x10 0x10' }
  ]
  const firing = (time: string, ...names: readonly string[]) => ({
    expr: 'count by (alertname, severity) (ALERTS{alertstate="firing"})',
    eval_time: time,
    exp_samples: names.map(labels => ({ labels, value: 1 }))
  })
  const promql_expr_test = [
    firing('0m'),
    firing('9m', `{alertname="${alertname}",severity="${severity}"}`),
    firing('19m', '{alertname="NightshiftDown",severity="critical"}')
  ]
  const rule_files = [join(ROOT, 'deploy/prometheus/alerts.yml')]
  const file = join(nodes.dir, 'test.yml')
  await writeFile(file, JSON.stringify({ rule_files, tests: [{ interval: '1m', input_series, promql_expr_test }] }))
  expect(execFileSync(PROMTOOL, ['test', 'rules', file], { encoding: 'utf8' })).toContain('SUCCESS')
})
