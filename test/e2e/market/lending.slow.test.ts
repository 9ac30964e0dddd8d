import { writeFile } from 'node:fs/promises'
import { expect, it, onTestFinished, vi } from 'vitest'
import type { MachineView } from '../../../src/coordinator/reports/views.ts'
import type { JobView } from '../../../src/model/job-view.ts'
import type { JobOfWork } from '../../../src/node/work-history.ts'
import type { AuctionView } from '../../../src/worker/state.ts'
import type { CoordinatorAccount, WorkerStatus } from '../../../src/worker/reports.ts'
import { archiveOf, busyboxLayer, makeImage } from '../../containers/support/image.ts'
import { until } from '../../support/command.ts'
import { whyNoNetworks } from '../../support/netns.ts'
import { UserMachines } from '../../support/user-machines.ts'

// The README's "Lend a machine". A lab with a public address, two volunteers behind NAT routers and a second
// coordinator. Nobody is root. The first volunteer has a delegated cgroup, the second has none.

const LAB = 'laptop'
const VOLUNTEERS = ['contributor1', 'host1'] as const
const [FIRST, SECOND] = VOLUNTEERS
const STRANGER = 'host2'
type Machine = typeof LAB | typeof STRANGER | (typeof VOLUNTEERS)[number]

const hasNetworks = (await whyNoNetworks()) === undefined
let machines: UserMachines
let invitation: string

async function json<T>(on: Machine, command: string): Promise<T> {
  return JSON.parse(await machines.output(`nightshift ${command} --output json`, { on })) as T
}

async function errorCode(on: Machine, command: string): Promise<string | undefined> {
  const { stdout } = await machines.run(`nightshift ${command} --output json`, { on })
  return (JSON.parse(stdout) as { error?: { code: string } }).error?.code
}

async function accountOf(on: Machine): Promise<CoordinatorAccount | undefined> {
  return (await json<{ coordinators: CoordinatorAccount[] }>(on, 'wallet peers')).coordinators[0]
}

async function workersOf(on: Machine): Promise<readonly MachineView[]> {
  return (await json<{ nodes: MachineView[] }>(on, 'node list')).nodes
}

/** A script that makes a container app, which sums the numbers of its chunk in `seconds`. */
function sumApp(name: string, { seconds = 0, requirements = {} } = {}): string {
  const manifest = {
    name,
    version: '1.0',
    platform: 'docker',
    entrypoint: 'main.sh',
    platform_config: { container: 'localhost/box:1' },
    device_requirements: requirements
  }
  return `
    mkdir -p ${name}/app
    echo '${JSON.stringify(manifest)}' > ${name}/manifest.json
    echo 'sleep ${seconds}; sum=0; for n in $(cat $TASK_DIR/data.bin); do sum=$((sum + n)); done
      echo $sum > $TASK_RESULTS_DIR/$CHUNK_NUMBER.txt' > ${name}/app/main.sh
    seq 1000 > numbers.txt
    export NIGHTSHIFT_TRUSTED_FOLDERS=$PWD/${name}`
}

async function openLab(): Promise<void> {
  machines = await UserMachines.make()
  onTestFinished(async () => await machines.close())
  await machines.addContributor(FIRST, { behindNat: true })
  await machines.addMachine(SECOND, { behindNat: true })
  await machines.addMachine(STRANGER)
  invitation = (await json<{ invitation: string }>(LAB, 'invite --name "Glacier lab"')).invitation
  await writeFile(machines.path('box.tar'), await archiveOf(makeImage([await busyboxLayer()]), 'localhost/box:1'))
  await machines.output('nightshift image import box.tar --name localhost/box:1')
}

async function lendWithLimitsSetBeforehand(): Promise<void> {
  for (const on of VOLUNTEERS) {
    // the default profile would pause under the load of other tests
    await machines.output('nightshift config set profile always', { on })
    expect(await machines.output(`nightshift lend ${invitation} --containers-of-others`, { on })).toContain(
      'Glacier lab'
    )
    const status = await json<WorkerStatus>(on, 'status')
    expect(status.rules?.pauseAbove).toBeNull()
    expect(status.containersRefused).toBeUndefined()
    expect(await machines.output('nightshift status', { on })).toContain('Glacier lab')
  }
  await until(async () => (await workersOf(LAB)).filter(it => it.platforms.includes('docker')).length === 2)
}

async function runJobAndPayBoth(): Promise<void> {
  const sums = await machines.output(`${sumApp('sum', { seconds: 2 })}
      nightshift job run --app sum --partitioner lines --param partitioner.count=250 --input numbers.txt \\
        --out result --timeout 200 >&2
      cat result/*.txt`)
  expect(sums).toBe('31375\n93875\n156375\n218875\n')
  const [job] = (await json<{ jobs: JobView[] }>(LAB, 'job list')).jobs
  await vi.waitFor(async () => {
    const accounts = [await accountOf(FIRST), await accountOf(SECOND)]
    const paid = accounts.map(account => Number(account?.receipted))
    expect(Math.min(...paid)).toBeGreaterThan(0)
    expect(paid.reduce((sum, amount) => sum + amount)).toBeCloseTo(Number(job?.cost), 8)
    expect(accounts.map(account => account?.name)).toEqual(['Glacier lab', 'Glacier lab'])
  })
  expect(await machines.output(`nightshift job describe ${job?.id}`)).not.toMatch(/^differed/m)
  // Only the coordinator has the image.
  await machines.output(`nightshift job get ${job?.id} --out done`)
  const rerun = await json(LAB, 'receipt verify done/receipt.json --rerun 1 --app sum --input numbers.txt')
  expect(rerun).toMatchObject({ ok: true, problems: [] })
}

async function spendEarnings(): Promise<void> {
  const earned = Number((await accountOf(FIRST))?.receipted)
  const balance = async (): Promise<number> =>
    (await json<{ availableBalance: number }>(FIRST, 'wallet balance')).availableBalance
  await machines.output(`nightshift login ${invitation}`, { on: FIRST })
  expect(await balance()).toBeCloseTo(earned, 8)
  // Starting Python on a loaded machine can take longer than the whole job that earned the money.
  for (const on of VOLUNTEERS) await machines.output('nightshift config set price.level 20', { on })
  const total = await machines.output(
    `nightshift app new hello >&2; seq 100 > numbers.txt
      nightshift job run --app hello --partitioner lines --input numbers.txt --out result --timeout 500 >&2
      cat result/total.json`,
    { on: FIRST }
  )
  expect(JSON.parse(total)).toMatchObject({ lines: 100 })
  const { jobs } = await json<{ jobs: JobView[] }>(FIRST, 'job list')
  expect(jobs).toMatchObject([{ state: 'COMPLETED' }])
  const cost = Number(jobs[0]?.cost)
  expect(cost).toBeGreaterThan(0)
  await vi.waitFor(async () => {
    // The volunteer's own machine may have earned a part of that job.
    const earnedSince = Number((await accountOf(FIRST))?.receipted) - earned
    expect(await balance()).toBeCloseTo(earned + earnedSince - cost, 8)
  })
}

async function learnWhyJobPassedBy(): Promise<void> {
  await machines.output(`${sumApp('huge', { requirements: { min_memory: 4000 } })}
      nightshift job run --detach --app huge --input numbers.txt`)
  await vi.waitFor(async () => {
    const { auctions } = await json<{ auctions: AuctionView[] }>(SECOND, 'node auctions')
    expect(auctions[0]).toMatchObject({ state: 'no-bid', reason: { code: 'MEMORY_TOO_SMALL' } })
  })
}

async function admitSecondLabOnlyByInvitation(): Promise<void> {
  const { addresses, peerId } = await json<WorkerStatus & { addresses: string[] }>(SECOND, 'status')
  const port = Number(/\/tcp\/(\d+)/.exec(addresses[0] ?? '')?.[1])
  await machines.internet.forward(SECOND, port)
  const peers = `--peer ${machines.ipOf(LAB)}:4600 --peer ${machines.ipOf(SECOND)}:${port}`
  machines.start(`exec nightshift coordinator --admit anyone ${peers} >coordinator.log 2>&1`, { on: STRANGER })
  await vi.waitFor(async () => {
    const { coordinators } = await json<WorkerStatus>(SECOND, 'status')
    expect(coordinators.map(it => it.rejection?.code ?? it.admitted).sort()).toEqual(['OWNER_DENIES', true])
  })
  // It dials before its API is up.
  const known = await vi.waitFor(async () => await workersOf(STRANGER))
  expect(known.filter(({ slots }) => slots > 0)).toEqual([])

  const second = await json<{ invitation: string }>(STRANGER, 'invite --name "Second lab"')
  await machines.output(`nightshift lend ${second.invitation}`, { on: SECOND })
  expect(await json(SECOND, 'lend list')).toMatchObject({
    coordinators: [
      { name: 'Glacier lab', containers: true },
      { name: 'Second lab', containers: false, state: 'connected' }
    ]
  })
  await vi.waitFor(async () => {
    const platformsAt = async (on: Machine) => (await workersOf(on)).find(({ peer }) => peer === peerId)?.platforms
    expect(await platformsAt(LAB)).toContain('docker')
    expect(await platformsAt(STRANGER)).toContain('wasm')
    expect(await platformsAt(STRANGER)).not.toContain('docker')
  })
}

async function readHistoryAfterRestart(): Promise<void> {
  const history = await machines.output(
    `api=~/.local/share/nightshift/worker/api.json node -e '
        const { url, token } = require(process.env.api)
        fetch(url + "/v1/owner/history", { headers: { authorization: token } })
          .then(response => response.text()).then(console.log)'`,
    { on: SECOND }
  )
  const { jobs } = JSON.parse(history) as { jobs: JobOfWork[] }
  const sum = jobs.find(({ app }) => app === 'sum')
  expect(sum?.tasks).toBeGreaterThan(0)
  expect(sum?.runMs).toBeGreaterThanOrEqual(2000)
}

async function leaveAndRevoke(): Promise<void> {
  await machines.output('nightshift lend remove "glacier lab"', { on: FIRST })
  expect(await errorCode(FIRST, 'status')).toBe('NS_E_NO_COORDINATOR')
  const { invitations } = await json<{ invitations: { id: string }[] }>(LAB, 'invite list')
  await machines.output(`nightshift invite revoke ${invitations[0]?.id}`)
  expect(await errorCode(FIRST, `lend ${invitation}`)).toBe('NS_E_INVITATION')
  expect(await errorCode(SECOND, `login ${invitation}`)).toBe('NS_E_INVITATION')
}

// Each step needs the earnings, history or restart of those before it.
it.runIf(hasNetworks)('volunteers lend with an invitation, earn, spend and leave', { timeout: 1_200_000 }, async () => {
  await openLab()
  await lendWithLimitsSetBeforehand()
  await runJobAndPayBoth()
  await spendEarnings()
  await learnWhyJobPassedBy()
  await admitSecondLabOnlyByInvitation()
  await readHistoryAfterRestart()
  await leaveAndRevoke()
})
