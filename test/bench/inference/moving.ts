import { execFileSync } from 'node:child_process'
import { join } from 'node:path'
import type { JobView } from '../../../src/model/job-view.ts'
import { MIB } from '../../../src/model/units.ts'
import { until } from '../../support/command.ts'
import { PublicHub } from '../../support/public-hub.ts'
import type { UserMachines } from '../../support/user-machines.ts'
import { VolunteerPool } from '../../support/volunteers.ts'
import { median, ROUNDS } from '../measurement.ts'
import type { Testbed } from '../transfer/testbed.ts'
import { LARGE, placeModel, printRow } from './models.ts'

const VOLUNTEERS = 10
const PATIENCE_MS = 600_000
const SIZES = 'stat -c %s "$ASSETS_DIR"/model/* >"$TASK_RESULTS_DIR/out"'
const megabytes = (bytes: number): string => `${(bytes / 1e6).toFixed(1)} MB`

/** Times the way from a local directory to the end of a trivial task on another machine, beside rsync over ssh. */
export async function benchFirstTask(testbed: Testbed): Promise<void> {
  const { machines } = testbed
  await testbed.start()
  await placeModel(LARGE, machines.path('work/model'), machines.path())
  execFileSync('chown', [`--reference=${machines.path()}`, machines.path('work')])
  const manifest = { name: 'sizes', version: '1.0', platform: 'host', entrypoint: 'main.sh' }
  await machines.output(
    `mkdir -p sizes/app; echo 1 >one.txt; echo '${JSON.stringify(manifest)}' >sizes/manifest.json
    echo '${SIZES}' >sizes/app/main.sh`,
    { cwd: 'work' }
  )
  const compare = async (link: string): Promise<void> => {
    const times = { own: [] as number[], rsync: [] as number[] }
    for (let round = 0; round < ROUNDS; round++) {
      const rsync = `${machines.path('../ssh/bin/rsync')}`
      const copy = `${rsync} -a -e "ssh -F $HOME/../ssh/config" --rsync-path ${rsync} model desktop:copy`
      times.rsync.push((await testbed.time(copy)).seconds)
      const job = 'nightshift job run --app ./sizes --asset model=./model --input one.txt --out out --overwrite >&2'
      times.own.push((await testbed.time(job)).seconds)
      await machines.output('stat -c %s model/* | cmp - out/out', { cwd: 'work' })
      await forgetModel(testbed)
    }
    const [own, rsync] = [median(times.own), median(times.rsync)]
    const figures = `${own.toFixed(1)} s, rsync ${rsync.toFixed(1)} s`
    printRow(`from a directory to the first task ÷ rsync, ${link}`, figures, own / rsync, 1.5)
  }
  await compare('no limit on the link')
  await testbed.onGigabitLink(0, async () => await compare('1 Gbit/s'))
}

async function forgetModel(testbed: Testbed): Promise<void> {
  const { machines } = testbed
  await machines.output(`version=$(nightshift asset list --output json | jq -r '.assets[0].version')
    nightshift asset remove sha256:$version`)
  await machines.kill('worker')
  await machines.output('rm -rf copy; find . -name assets -type d -prune -exec rm -rf {} +', { on: 'desktop' })
  await testbed.restartWorker()
}

/** Counts the bytes on the machines' links, headers included. */
export async function benchBytes(machines: UserMachines): Promise<void> {
  using hub = await PublicHub.start(machines)
  const pool = await VolunteerPool.start(machines, '', hub.env)
  await pool.add(['native'])
  await pool.importBusybox()
  await pool.writeApp('sizes', SIZES)
  await pool.writeApp('slow', `${SIZES}; sleep 2`)
  const size = await placeModel(LARGE, machines.path('model'), machines.path())
  const submit = async (app: string, options: string): Promise<string> => {
    const line = `nightshift job run --app ./${app} --replicas 1 --share-assets ${options} --detach --output json`
    return (JSON.parse(await machines.output(`NIGHTSHIFT_TRUSTED_FOLDERS=$PWD/${app} ${line}`)) as JobView).id
  }
  const { internet } = machines
  const on = 'host1'

  const diskBefore = await labDisk(machines)
  await machines.output('echo 1 >one.txt; nightshift asset push t5 ./model')
  const id = await submit('sizes', '--input one.txt --asset model=t5')
  await until(async () => (await internet.received(on)) > size / 2, PATIENCE_MS)
  await machines.kill('worker')
  await machines.output(`${hub.env}; nightshift lend`, { on })
  await machines.output(`nightshift job wait ${id}`)
  const whole = await internet.received(on)
  printRow('bytes to a worker that is killed half-way ÷ size', megabytes(whole), whole / size, 1.02)
  const disk = (await labDisk(machines)) - diskBefore
  printRow("the lab's disk for a version ÷ size", megabytes(disk), disk / size, 1.05)

  await machines.output(`head -c 3072 /dev/urandom | dd of=model/model.safetensors bs=1M seek=500 conv=notrunc
    nightshift asset push t5 ./model`)
  await machines.output(`nightshift job wait ${await submit('sizes', '--input one.txt --asset model=t5')}`)
  const change = (await internet.received(on)) - whole
  printRow('MiB to a worker after 3 kB of weights changed', megabytes(change), change / MIB, 16)

  await machines.kill('worker')
  await machines.output(`find . -name assets -type d -prune -exec rm -rf {} +; ${hub.env}; nightshift lend`, { on })
  await pool.add(Array.from({ length: VOLUNTEERS - 1 }, () => 'native' as const))
  for (const name of ['laptop', ...pool.names]) hub.connect(name)
  await placeModel(LARGE, join(hub.dir, LARGE.name), machines.path())
  await machines.output(`${hub.env}; nightshift asset remove t5; nightshift asset push t5 hf:${LARGE.name}
    seq 2000 >many.txt`)
  const [sentBefore, receivedBefore] = [await internet.sent('laptop'), await internet.received(on)]
  const many = await submit('slow', '--input many.txt --partitioner lines --param partitioner.count=1 --asset model=t5')
  const hasModel = async (name: string): Promise<boolean> =>
    (await internet.received(name)) > size + (name === on ? receivedBefore : 0)
  await until(async () => (await Array.fromAsync(pool.names, hasModel)).every(Boolean), PATIENCE_MS)
  const sent = (await internet.sent('laptop')) - sentBefore
  await machines.output(`nightshift job abort ${many}`)
  printRow(`the lab's upload for ${VOLUNTEERS} volunteers ÷ size, public origin`, megabytes(sent), sent / size, 0.05)
}

/** Hard links count once. */
async function labDisk(machines: UserMachines): Promise<number> {
  return Number.parseInt(await machines.output('du --summarize --block-size=1 --exclude=./model .'), 10)
}
