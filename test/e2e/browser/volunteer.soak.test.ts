import { appendFile, mkdtemp, rm, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterAll, beforeAll, describe, expect, it } from 'vitest'
import type { ServedWorkerStatus } from '../../../src/api/worker.ts'
import type { JobView } from '../../../src/model/job-view.ts'
import { LARGE_DOWNLOAD_BYTES } from '../../../src/model/tab.ts'
import { until } from '../../support/command.ts'
import { EXPORT_KEY, lend, peerOf, press, stateOf, type Tab, totalsOf } from './browser.ts'
import { openChromium } from './chromium.ts'
import { canBrowse, installPackage, WebLab } from './lab.ts'

const WAIT_MS = 180_000

describe.runIf(await canBrowse('chromium'))("what a lab's page tells its volunteer", () => {
  let dir: string
  let installation: string
  let lab: WebLab
  let tab: Tab

  const text = async (id: string, on = tab): Promise<string> =>
    await on.evaluate(`(it => it?.checkVisibility() ? it.innerText : '')(document.getElementById('${id}'))`)
  const shows = async (id: string, pattern: RegExp): Promise<void> =>
    await expect.poll(async () => await text(id), { timeout: WAIT_MS, interval: 100 }).toMatch(pattern)
  const click = async (id: string): Promise<void> => await tab.evaluate(`document.getElementById('${id}').click()`)
  const previewWidth = async (): Promise<number> =>
    await tab.evaluate(`document.querySelector('#preview img').naturalWidth`)
  const completed = async (id: string): Promise<void> =>
    await until(async () => (await lab.json<JobView>(`job describe ${id}`)).state === 'COMPLETED', WAIT_MS)

  beforeAll(async () => {
    dir = await mkdtemp(join(tmpdir(), 'nightshift-install-'))
    installation = await installPackage(dir)
    lab = await WebLab.start(installation)
    await lab.addApp('picture', 'picture.py')
    await lab.addApp('behaviour', 'behaviour.py')
    tab = await lab.own(openChromium(await lab.addHost())).open(lab.link)
    await until(async () => (await text('members')).includes('other volunteers'))
    await tab.evaluate(
      `void (document.getElementById('public-name').value = 'Ann', document.getElementById('team').value = 'Owls')`
    )
    await click('save-names')
    await lend(tab)
  })
  afterAll(async () => {
    await lab.close()
    await rm(dir, { recursive: true, force: true })
  })

  it('shows a preview only if it is a small PNG', async () => {
    await lab.run('picture', ['7'])
    expect(await previewWidth()).toBe(7)
    const before = (await totalsOf(tab)).results
    await lab.run('picture', ['2049', 'page', 'heavy'])
    await until(async () => (await totalsOf(tab)).results === before + 3)
    expect(await text('preview')).toBe('')
  })

  it('offers the key, marks the own rank, and names the volunteer to the lab', async () => {
    expect(await text('eviction')).not.toBe('')
    expect(await text('sleep')).not.toBe('')
    const ownRow = `document.querySelector('#contributors [aria-current]')?.innerText ?? ''`
    await expect.poll(async () => await tab.evaluate(ownRow), { timeout: WAIT_MS }).toMatch(/^1\tAnn/)
    expect(await lab.workers()).toMatchObject([{ publicName: 'Ann', team: 'Owls' }])
    expect(await lab.machines.output('nightshift node list')).toMatch(/Ann.*Owls/)
  })

  it('keeps the screen on in a secure context, while it lends', async () => {
    const flags = [`--unsafely-treat-insecure-origin-as-secure=${new URL(lab.link).origin}`]
    const browser = lab.own(openChromium(await lab.addHost(), flags))
    const secure = await browser.open(lab.link)
    await secure.call('Browser.grantPermissions', { permissions: ['wakeLockScreen', 'durableStorage'] })
    await until(async () => (await text('members', secure)) !== '')
    await secure.evaluate(`document.getElementById('awake').click()`)
    await press(secure, 'Lend this computer')
    await until(async () => (await text('sleep', secure)) === '')
    await until(async () => await secure.evaluate(`document.getElementById('eviction').hidden`))
    await press(secure, 'Stop')
    await until(async () => (await text('sleep', secure)) !== '')
    await browser.close()
  })

  it('asks before a large download, does small work meanwhile, and shows the download', async () => {
    await lab.addApp('large', 'behaviour.py')
    await lab.machines.output(
      `head -c ${LARGE_DOWNLOAD_BYTES + 10_000_000} /dev/zero >large/app/data; echo one >one.txt`
    )
    const host = async (): Promise<number> => await lab.machines.internet.received('host1')
    const before = await host()
    const { id } = await lab.json<JobView>('job run --app ./large --partitioner lines --input one.txt --detach')
    await shows('question', /60 MB/)
    expect((await lab.run('picture', ['8'])).state).toBe('COMPLETED')
    expect(await previewWidth()).toBe(8)
    expect((await host()) - before).toBeLessThan(1_000_000)
    await press(tab, 'Allow large downloads')
    await shows('tasks', /of 60 MB/)
    await completed(id)
    expect(await text('question')).toBe('')
    await shows('own-figures', /60 MB/)
    expect(await lab.worker(await peerOf(tab))).toMatchObject({ strikes: 0 })
  })

  it("labels a member's job, and refuses it on request, as a Linux machine does", async () => {
    const member = await lab.addVolunteer()
    const status = async () => await lab.json<ServedWorkerStatus>('status', member)
    // while the new machine prepares its Python, the coordinator takes over its overdue run
    const hasDelivered = async (): Promise<boolean> =>
      (await lab.workers()).some(({ name, accepted }) => name === member && accepted > 0)
    await until(async () => await lab.run('picture', ['5'], '--replicas 2').then(hasDelivered), WAIT_MS)
    const preview = await lab.machines.output(
      `api=.local/share/nightshift/worker/api.json
      curl -sH "Authorization: $(jq -r .token $api)" "$(jq -r .url $api)/v1/owner/preview"`,
      { on: member }
    )
    expect(JSON.parse(preview)).toMatchObject({
      preview: { app: 'picture', url: expect.stringMatching(/^data:image\/png;/) }
    })

    await lab.run('behaviour', ['spin-20'], '--replicas 2')
    await writeFile(lab.machines.path('..', member, 'key.json'), await tab.evaluate<string>(EXPORT_KEY))
    await lab.json('wallet import key.json', member)
    await lab.json('config set memberJobs false', member)
    await click('lab-only')
    await until(async () => (await status()).rules?.memberJobs === false)
    await lab.machines.output(`cp -r ${lab.machines.path('given/behaviour')} .; echo spin-5 >one.txt`, { on: member })
    const options = `--partitioner lines --input one.txt --task-timeout 12 --budget ${(await totalsOf(tab)).earned}`
    const { id } = await lab.json<JobView>(`job run --app ./behaviour ${options} --detach`, member)
    const refusals = async (): Promise<string> => JSON.stringify(await lab.json(`job explain ${id}`))
    await until(async () => ((await refusals()).match(/OWNER_DENIES/g)?.length ?? 0) >= 2)
    expect([await stateOf(tab), (await status()).running]).toEqual(['idle', []])

    await lab.json('config set memberJobs true', member)
    await click('lab-only')
    await Promise.all([
      shows('tasks', /member/),
      until(async () => (await status()).jobs?.[0]?.isOfMember === true, WAIT_MS)
    ])
    await completed(id)
    await lab.json('down', member)
  })

  it('tells a dismissed tab', async () => {
    const peer = await peerOf(tab)
    await lab.json(`node dismiss ${peer}`)
    await shows('warnings', /dismissed/)
    await lab.json(`node dismiss ${peer} --remove`)
    await shows('warnings', /^$/)
  })

  it("finishes its task after the lab's upgrade, and asks for a reload", async () => {
    await lab.machines.output('echo spin-30 >long.txt')
    const { id } = await lab.json<JobView>('job run --app ./behaviour --partitioner lines --input long.txt --detach')
    await shows('tasks', /behaviour.*\s[2-9] s/s)
    const before = (await totalsOf(tab)).results
    await lab.machines.kill('coordinator')
    await appendFile(join(installation, 'dist/lab-page/style.css'), '\n')
    expect(await text('tasks')).toContain('behaviour')
    await lab.startCoordinator()
    await shows('state', /Reload/)
    await shows('own-figures', /being checked/)
    expect(await lab.worker(await peerOf(tab))).toMatchObject({ suspended: { code: 'DRAINING' } })
    await tab.evaluate('location.reload()')
    await until(async () => (await stateOf(tab).catch(() => '')) === 'ready')
    await lend(tab)
    await completed(id)
    await until(async () => (await totalsOf(tab)).results === before + 1)
  })

  it('exports the key from a closed page', async () => {
    const key = JSON.parse(await tab.evaluate<string>(EXPORT_KEY)) as object
    const { invitations } = await lab.json<{ invitations: { id: string }[] }>('invite list')
    for (const { id } of invitations) await lab.json(`invite revoke ${id}`)
    await tab.evaluate('location.reload()')
    await until(async () => (await stateOf(tab).catch(() => '')) === 'closed')
    expect(await text('lend')).toBe('')
    expect(JSON.parse(await tab.evaluate<string>(EXPORT_KEY))).toEqual(key)
  })
})
