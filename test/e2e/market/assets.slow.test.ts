import { randomBytes } from 'node:crypto'
import { mkdir, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { afterAll, beforeAll, describe, expect, it } from 'vitest'
import type { AssetView } from '../../../src/model/asset.ts'
import type { JobView } from '../../../src/model/job-view.ts'
import { MIB } from '../../../src/model/units.ts'
import { archiveOf, BUSYBOX, busyboxLayer, makeImage, tar } from '../../containers/support/image.ts'
import { until } from '../../support/command.ts'
import { PublicHub } from '../../support/public-hub.ts'
import { UserMachines } from '../../support/user-machines.ts'
import { VolunteerPool } from '../../support/volunteers.ts'

const SIZE_MIB = 96
/** Three pieces are in flight at a kill. */
const LOST_MIB = 14
const on = 'host1'
const DIGEST = 'cd "$ASSETS_DIR/model" && find . -type f | sort | xargs md5sum >"$TASK_RESULTS_DIR/out"'

describe.runIf(process.getuid?.() === 0 && BUSYBOX !== undefined)('assets on a volunteer', () => {
  let machines: UserMachines
  let pool: VolunteerPool
  let hub: PublicHub

  const startLab = async (): Promise<void> => {
    machines.start(`${hub.env}; exec nightshift coordinator >>coordinator.log 2>&1`)
    await until(async () => (await machines.run('nightshift node list')).code === 0)
  }
  const makeModel = async (dir: string): Promise<void> => {
    await machines.output(`mkdir -p ${dir}/onnx; echo '{}' >${dir}/config.json; : >${dir}/empty
      head -c ${SIZE_MIB}M /dev/urandom >${dir}/onnx/weights`)
  }
  const digestOf = async (dir: string): Promise<string> =>
    await machines.output(`cd ${dir} && find . -type f | sort | xargs md5sum`)
  const submit = async (options: string, app = 'digest'): Promise<string> => {
    const line = `nightshift job run --app ./${app} --input one.txt --replicas 1 ${options} --detach --output json`
    return (JSON.parse(await machines.output(`NIGHTSHIFT_TRUSTED_FOLDERS=$PWD/${app} ${line}`)) as JobView).id
  }
  const resultOf = async (id: string): Promise<string> =>
    await machines.output(`nightshift job wait ${id} --timeout 120 --out ${id} >/dev/null; cat ${id}/*`)
  const receivedDuring = async (work: () => Promise<void>): Promise<number> => {
    const before = await machines.internet.received(on)
    await work()
    return ((await machines.internet.received(on)) - before) / MIB
  }
  const untilReceived = async (mib: number, before: number): Promise<void> =>
    await until(async () => (await machines.internet.received(on)) - before >= mib * MIB, 120_000)
  const fetched = async (id: string, mib: number): Promise<JobView> => {
    let job: JobView | undefined
    await until(async () => {
      job = await pool.json<JobView>(`job describe ${id}`)
      return (job.downloads?.[0]?.bytes ?? 0) >= mib * MIB
    }, 60_000)
    return job as JobView
  }
  const setRule = async (rule: string): Promise<void> => {
    await machines.output(`nightshift config set ${rule}`, { on })
  }
  const restartVolunteer = async (): Promise<void> => {
    await machines.kill('worker')
    await machines.output(`${hub.env}; nightshift lend`, { on })
  }

  beforeAll(async () => {
    machines = await UserMachines.make()
    hub = await PublicHub.start(machines)
    pool = await VolunteerPool.start(machines, '', hub.env)
    await pool.add(['native'])
    for (const name of ['laptop', on]) hub.connect(name)
    await pool.importBusybox()
    await pool.writeApp('digest', DIGEST)
    await machines.output('echo 1 >one.txt')
  })
  afterAll(async () => {
    hub[Symbol.dispose]()
    await machines.close()
  })

  it('asks before a private asset leaves the lab, and then sends only the piece that has changed', async () => {
    await makeModel('first')
    const refused = await machines.run(`NIGHTSHIFT_TRUSTED_FOLDERS=$PWD/digest \
      nightshift job run --app ./digest --input one.txt --asset model=./first`)
    expect(refused.stderr).toContain('NS_E_ASSET_PRIVATE')
    expect(await pool.json('asset list')).toEqual({ assets: [] })

    await machines.output('nightshift asset push tuned ./first')
    const first = await submit('--asset model=tuned --share-assets')
    expect(await resultOf(first)).toBe(await digestOf('first'))

    await machines.output('head -c 3072 /dev/urandom | dd of=first/onnx/weights bs=1M seek=50 conv=notrunc')
    await machines.output('nightshift asset push tuned ./first')
    const mib = await receivedDuring(async () => {
      const second = await submit(`--asset model=tuned --share-assets --reuse ${first}`)
      expect(await resultOf(second)).toBe(await digestOf('first'))
    })
    expect(mib).toBeGreaterThan(4)
    expect(mib).toBeLessThan(5)

    const { assets } = await pool.json<{ assets: AssetView[] }>('asset list')
    expect(assets.map(({ name, isCurrent }) => [name, isCurrent])).toEqual([
      ['tuned', false],
      ['tuned', true]
    ])
    await machines.output('nightshift asset remove tuned')
    expect(await machines.output("find . -path '*/assets/*' -type f -size +4M")).toBe('')
  })

  it('shows a download, and resumes it after a kill of each side', async () => {
    await makeModel('second')
    await setRule('downloadMbit 24')
    const before = await machines.internet.received(on)
    let id = ''
    const mib = await receivedDuring(async () => {
      id = await submit('--asset model=./second --share-assets')
      const job = await fetched(id, 4)
      expect(job.downloads).toMatchObject([{ name: on, what: 'the asset second' }])
      expect(job.etaMs).toBeUndefined()
      expect(await machines.output(`nightshift job explain ${id}`)).toMatch(
        /host1 .* is fetching the asset second: \d+ of/
      )
      expect(await machines.output('nightshift status', { on })).toContain(`${id} waits: fetching the asset second`)
      await untilReceived(40, before)
      await restartVolunteer()
      await untilReceived(60, before)
      await machines.kill('coordinator')
      await startLab()
      await setRule('downloadMbit null')
      expect(await resultOf(id)).toBe(await digestOf('second'))
    })
    expect(mib).toBeLessThan(SIZE_MIB * 1.02 + 2 * LOST_MIB)
    expect(await pool.json(`job describe ${id}`)).toMatchObject({ strikes: 0 })
  })

  it("repairs the volunteer's damaged copy, and refuses the lab's until it is pushed again", async () => {
    const damage = (seek: number): string => `for file in $(find . -path '*/assets/*/files/*' -size +4M); do
      chmod u+w $file; echo damage | dd of=$file bs=1M seek=${seek} conv=notrunc; done`
    await machines.output('nightshift asset push kept ./second')
    await machines.output(damage(9), { on })
    const mib = await receivedDuring(async () => {
      expect(await resultOf(await submit('--asset model=kept --share-assets'))).toBe(await digestOf('second'))
    })
    expect(mib).toBeLessThan(5)

    await machines.output(damage(30))
    await expect(submit('--asset model=kept --share-assets')).rejects.toThrow('NS_E_ASSET')
    await machines.output('nightshift asset push kept ./second')
    expect(await resultOf(await submit('--asset model=kept --share-assets'))).toBe(await digestOf('second'))
  })

  it('is refused before the transfer by a volunteer whose quota is too small', async () => {
    await makeModel('third')
    await setRule('diskGib 0.1')
    let id = ''
    const mib = await receivedDuring(async () => {
      id = await submit('--asset model=./third --share-assets')
      await until(
        async () =>
          /its assets have 9[67] MiB, and this machine has room for \d+ MiB/.test(
            await machines.output(`nightshift job explain ${id}`)
          ),
        30_000
      )
    })
    expect(mib).toBeLessThan(1)
    await machines.output(`nightshift job abort ${id}`)
    await setRule('diskGib 10')
  })

  it('comes from its public origin, without approval, and from the lab where the origin has other bytes', async () => {
    for (const name of ['open', 'moved']) {
      await mkdir(join(hub.dir, 'lab', name), { recursive: true })
      await writeFile(join(hub.dir, 'lab', name, 'model.safetensors'), randomBytes(24 * MIB))
      await machines.output(`${hub.env}; nightshift asset push ${name} hf:lab/${name}`)
    }
    const expected = await Promise.all(['open', 'moved'].map(async name => await digestOf(join(hub.dir, 'lab', name))))
    const sentBefore = await machines.internet.sent('laptop')
    expect(await resultOf(await submit('--asset model=open'))).toBe(expected[0])
    expect((await machines.internet.sent('laptop')) - sentBefore).toBeLessThan(MIB)

    await writeFile(join(hub.dir, 'lab/moved/model.safetensors'), randomBytes(24 * MIB))
    expect(await resultOf(await submit('--asset model=moved'))).toBe(expected[1])
  })

  it('resumes an image layer after a kill, and keeps only the unpacked image', async () => {
    const content = randomBytes(SIZE_MIB * MIB)
    const image = makeImage([await busyboxLayer(), await tar([{ name: 'big', content }])], { gzip: false })
    await writeFile(machines.path('big.tar'), await archiveOf(image, 'big'), { mode: 0o644 })
    await writeFile(machines.path('big.bin'), content, { mode: 0o644 })
    await pool.writeApp('big', 'md5sum </big >"$TASK_RESULTS_DIR/out"')
    await machines.output(
      'nightshift image import big.tar --name localhost/big:1; sed -i s/box:1/big:1/ big/manifest.json'
    )
    await setRule('downloadMbit 32')
    const largeFiles = async (): Promise<string> =>
      await machines.output("find . -path '*/assets/*' -size +90M", { on })
    const before = await largeFiles()
    const mib = await receivedDuring(async () => {
      const id = await submit('', 'big')
      expect((await fetched(id, 36)).downloads).toMatchObject([{ what: 'the image localhost/big:1' }])
      await setRule('downloadMbit null')
      await restartVolunteer()
      expect(await resultOf(id)).toBe(await machines.output('md5sum <big.bin'))
    })
    expect(mib).toBeLessThan(SIZE_MIB * 1.04 + LOST_MIB)
    await until(async () => (await largeFiles()) === before)
  })
})
