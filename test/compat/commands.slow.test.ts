import { writeFile } from 'node:fs/promises'
import { createRequire } from 'node:module'
import { join } from 'node:path'
import { afterAll, beforeAll, describe, expect, it } from 'vitest'
import type { WorkerNode } from '../../src/index.ts'
import { until } from '../support/command.ts'
import type { StartedNode } from '../support/nodes.ts'
import { Installation } from './surface/installation.ts'

describe('two operators with the commands of 7e27023', () => {
  let cli: Installation
  let A: StartedNode, B: StartedNode
  let embedded: WorkerNode | undefined

  async function run(line: string): Promise<any> {
    const { code, json } = await cli.run(line)
    expect(code, JSON.stringify(json)).toBe(0)
    return json
  }
  const accountAt = async (payer: string): Promise<any> => (await run(`wallet peers --data ${payer}`)).workers[0]
  const accountOf = async (worker: string): Promise<any> => (await run(`wallet peers --data ${worker}`)).coordinators[0]

  // The worker of each operator earns at the other's coordinator.
  beforeAll(async () => {
    cli = new Installation(process.cwd())
    A = await cli.start('coordinator', [], 'A')
    B = await cli.start('coordinator', [], 'B')
    const script = join(cli.dir, 'price.sh')
    await writeFile(script, `#!/bin/sh\ncat >/dev/null; echo '{"price": 0.0001}'\n`, { mode: 0o755 })
    const flags = `--slots 1 --owner ${A.peerId} --peer ${B.addresses[0]} --price-script ${script} --min-price 0.0003`
    await cli.start('worker', flags.split(' '), 'a')
    const built = join(process.cwd(), 'dist/index.js')
    const { createLogger, startWorker } = createRequire(built)(built) as typeof import('../../src/index.ts')
    embedded = await startWorker({
      dataDir: join(cli.dir, 'b'),
      peers: A.addresses,
      slots: 1,
      belongsTo: B.peerId,
      price: { strategy: 'tariff', core: 10, maximum: 0.0002 },
      log: createLogger('silent')
    })
    await run('app new hello')
    for (const [payer, worker] of [
      ['A', 'b'],
      ['B', 'a']
    ] as const) {
      await run(`job run --app hello --input price.sh --replicas 1 --timeout 150 --data ${payer} --out out-${payer}`)
      await until(async () => (await accountAt(payer)).acknowledgedSeq > 0 && (await accountOf(worker)).seq > 0, 60_000)
    }
  })

  afterAll(async () => {
    await embedded?.close({ drain: false })
    await cli.close()
  })

  it('bound the bid for a chunk', async () => {
    expect((await run('status --data a')).price.strategy).toBe('script')
    expect((await run('node auctions --data a')).auctions[0].bid.price).toBe('0.0003')
    expect(embedded?.auctions()[0]?.bid?.price).toBe('0.0002')
  })

  it('net a part of their debts and redeem the rest at a bank', async () => {
    const netted = '0.00000001'
    await run(`wallet net propose ${B.peerId} --worker a --amount ${netted} --out proposal --data A`)
    await run('wallet net accept proposal --out answer --data B')
    expect(await run('wallet net finish answer --data A')).toMatchObject({ seq: 1, amount: netted })
    await until(async () => (await accountOf('a')).netted === netted && embedded?.accounts()[0]?.netted === netted)

    const { open } = await accountAt('A')
    expect(await run(`wallet deposit ${A.peerId} 20 --data B`)).toEqual({ peer: A.peerId, balance: '20' })
    await run('wallet redeem b --out statements --data B')
    expect((await run('wallet redeemed statements --data A')).workers).toMatchObject([
      { netted, redeemed: open, open: '0', owner: B.peerId }
    ])
    expect((await cli.run('wallet redeem b --data B')).json.error.code).toBe('NS_E_RECEIPT')
    await A.stop()
    expect(await run('ledger verify --data A')).toMatchObject({ ok: true })
  })

  it.each([
    ['worker --min-price 2 --max-price 1', 'NS_E_CONFIG'],
    ['worker --tariff 1,1,1 --price-script price.sh', 'NS_E_CONFIG'],
    ['worker --tariff 1,1', 'NS_E_USAGE'],
    ['worker --owner nobody', 'NS_E_USAGE'],
    ['wallet deposit nobody 1 --data B', 'NS_E_USAGE'],
    ['wallet redeemed price.sh --data B', 'NS_E_INPUT_UNREADABLE'],
    ['wallet net finish price.sh --data B', 'NS_E_RECEIPT'],
    ['image import price.sh --data B', 'NS_E_USAGE']
  ])('get an error for "%s"', async (line, code) => {
    const local = line.startsWith('worker') ? ' --listen /ip4/127.0.0.1/tcp/0 --no-mdns --profile local' : ''
    expect((await cli.run(line + local)).json.error.code).toBe(code)
  })
})
