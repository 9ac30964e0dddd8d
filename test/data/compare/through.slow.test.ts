import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { Readable } from 'node:stream'
import { afterAll, beforeAll, describe, expect, it } from 'vitest'
import { TERMINAL } from '../../../src/cli/terminal.ts'
import { readBlock } from '../../../src/data/blocks/block-directory.ts'
import type { CompareRules } from '../../../src/model/comparison.ts'
import { NO_ENGINE } from '../../../src/runtime/containers/container-executor.ts'
import { openBlockSandbox } from '../../../src/sdk/local/block-sandbox.ts'
import { type KeptRun, withRunComparer } from '../../../src/sdk/local/compare-runs.ts'
import { archiveOf, BUSYBOX, makeImage, tar } from '../../containers/support/image.ts'
import { client, CONTAINERS } from '../../containers/support/python.ts'
import { nightshift } from '../../support/command.ts'
import { folder } from '../../support/folder.ts'
import { type LocalNetwork, localNetwork } from '../../support/network.ts'

/** Each run has another date, noise in the last digits and another residual. */
const SCRIPT = `noise() { od -An -N2 -tu2 /dev/urandom | awk '{ printf "%05d", $1 }'; }
cd "$TASK_RESULTS_DIR"
printf '# Date: %s\\nscore: %s.5000000000%s\\n' "$(date) $(noise)" "$(cat "$TASK_DIR/data.bin")" "$(noise)" > hits.tbl
echo "{\\"energy\\": -1523.250000000$(noise), \\"residual\\": $(noise | cut -c5)1.$(noise)e-16}" | sed 's/: 0/: /' > fit.json
`

async function app(compare?: CompareRules, script = SCRIPT, more = {}): Promise<string> {
  const determinism = compare === undefined ? 'bitwise' : 'fuzzy'
  return await folder({
    'manifest.json': {
      name: 'dated',
      version: '1.0',
      platform: 'host',
      entrypoint: 'main.sh',
      determinism,
      compare,
      ...more
    },
    'app/main.sh': script,
    'app/second-line.sh': 'sed -n 2p "$1"',
    'example/data.bin': '7'
  })
}

describe('a "through" command', () => {
  async function compared(through: string, a: string, b: string, path = "0/it's $(a).txt") {
    const options = { allowWasm: false, timeoutS: 60, memoryMiB: 512, allowProcessIsolation: false }
    const sandbox = await openBlockSandbox(TERMINAL, await readBlock(await app({})), options)
    const run = async (text: string): Promise<KeptRun> => ({
      dir: await folder({ [path]: text }),
      files: [{ path, size: text.length, sha256: Buffer.from(text).toString('hex').padEnd(64, '0') }]
    })
    const [first, second] = [await run(a), await run(b)]
    const settings = { rules: { '*.txt': { through } } }
    return await withRunComparer(sandbox.through, undefined, async it => await it(settings, first, second)).finally(
      sandbox.close
    )
  }

  it('may be a file of the app, and what it leaves out is unverified', async () => {
    expect(await compared('sh second-line.sh {}', 'a\n1.000001\n', 'b\n1.000003\n')).toMatchObject({
      largest: [],
      accepted: { expected: '1.000001', actual: '1.000003' },
      unverified: [expect.stringContaining('.txt')]
    })
    expect((await compared('tail -n 1', 'a\n1\n', 'b\n2\n')).largest).toMatchObject([{ severity: 'different' }])
  })

  it.each([
    ['fails', 'grep a {}', 'a\n', 'b\n', 'actual'],
    ['fails after printing', 'echo x; grep -q b {}', 'a\n', 'b\n', 'expected'],
    ['prints nothing', 'true', 'a\n', 'b\n', 'both'],
    ['is missing', 'no-such-tool {}', 'a\n', 'b\n', 'both']
  ])('gives no verdict if it %s', async (_, command, a, b, unreadable) => {
    expect((await compared(command, a, b)).largest).toMatchObject([{ severity: 'uncertain', unreadable }])
  })

  it('does not run on equal files', async () => {
    expect(await compared('false', 'a\n', 'a\n')).toEqual({ largest: [] })
  })
})

it('tightens the default rule to the measured noise', async () => {
  const script = SCRIPT.replace(/^printf.*\n/m, '').replace(/, \\"residual.*e-16/, '')
  const { code, stdout } = await nightshift('app', 'test', await app({}, script), '--repeat', '3', '--output', 'json')
  const { proposal, tighter } = JSON.parse(stdout) as { proposal?: object; tighter: CompareRules }
  expect([code, proposal]).toEqual([0, undefined])
  expect(tighter['*.json']?.columns?.['energy']?.relative).toBeLessThan(1e-9)
})

describe('the rules that "app test" proposes', () => {
  const IMAGE = 'localhost/tools:1'
  let network: LocalNetwork
  beforeAll(async () => {
    network = await localNetwork(2, '1000', { ...CONTAINERS, socket: NO_ENGINE })
    const tools = ['sh', 'od', 'awk', 'cat', 'date', 'cut', 'sed', 'grep']
    const layer = await tar([
      { name: 'bin/', type: 'directory' },
      { name: 'bin/busybox', content: readFileSync(BUSYBOX!) },
      ...tools.map(name => ({ name: `bin/${name}`, type: 'symlink' as const, linkname: 'busybox' }))
    ])
    const archive = await archiveOf(makeImage([layer]), IMAGE)
    await client(network).putStream(`/v1/dev/images?name=${IMAGE}`, Readable.from([archive]))
  })
  afterAll(async () => await network.close())

  it('get a job through, and confirm its receipt', async () => {
    const tested = await nightshift('app', 'test', await app(), '--repeat', '3', '--output', 'json')
    const { compare } = (JSON.parse(tested.stdout) as { proposal: { compare: CompareRules } }).proposal
    expect(compare).toMatchObject({
      '*.tbl': { through: "grep -av '^#' {}", columns: { score: { relative: expect.any(Number) as number } } },
      '*.json': { columns: { residual: { absolute: expect.any(Number) as number } } }
    })

    const dir = await folder({ 'in/a': '3', 'in/b': '4' })
    const data = ['--data', join(network.dir, 'coordinator')]
    const container = { platform: 'docker', platform_config: { container: IMAGE } }
    const named = ['--app', await app(compare, SCRIPT, container), '--input', join(dir, 'in'), ...data]
    const ran = await nightshift('job', 'run', ...named, '--replicas', '2', '--out', join(dir, 'ran'))
    const [id = ''] = /j-[a-z0-9]+/.exec(ran.stdout + ran.stderr) ?? []
    const described = await nightshift('job', 'describe', id, ...data, '--output', 'json')
    expect(JSON.parse(described.stdout), ran.stderr).toMatchObject({
      state: 'COMPLETED',
      strikes: 0,
      disputes: 0,
      verification: { coverage: { compared: 2 } }
    })
    await nightshift('job', 'get', id, ...data, '--out', join(dir, 'got'))
    expect(readFileSync(join(dir, 'got/outputs/hits_1.tbl'), 'utf8')).toMatch(/^# Date.*\nscore: 4\.5/)

    const verify = ['receipt', 'verify', join(dir, 'got/receipt.json'), '--rerun', '2', ...named]
    const byContent = await nightshift(...verify, '--outputs', join(dir, 'got/outputs'))
    expect(byContent.code, byContent.stdout + byContent.stderr).toBe(0)
    expect((await nightshift(...verify)).code).toBe(4)
  })
})
