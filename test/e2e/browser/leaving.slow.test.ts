import { afterAll, beforeAll, describe, expect, it } from 'vitest'
import type { JobView } from '../../../src/model/job-view.ts'
import type { WorkerStatus } from '../../../src/worker/reports.ts'
import { until } from '../../support/command.ts'
import { type Browser, lend, peerOf, press, stateOf, stop, totalsOf, waitForState } from './browser.ts'
import { type ChromiumTab, openChromium } from './chromium.ts'
import { canBrowse, WebLab } from './lab.ts'

const PATIENCE = { timeout: 180_000, interval: 250 }
const PERSIAN = 'می\u200cخواهم'

describe.runIf(await canBrowse('chromium'))('a volunteer with a browser', () => {
  let lab: WebLab
  let browser: Browser<ChromiumTab>
  let tab: ChromiumTab
  let peer: string

  beforeAll(async () => {
    lab = await WebLab.start()
    await lab.addApp('behaviour', 'behaviour.py')
    browser = lab.own(openChromium(await lab.addHost()))
    tab = await browser.open(lab.link)
    await lend(tab)
    peer = await peerOf(tab)
  })
  afterAll(async () => await lab.close())

  const text = async (id: string, on = tab): Promise<string> =>
    await on.evaluate(`(it => it?.checkVisibility() ? it.innerText : '')(document.getElementById('${id}'))`)
  const nameAtLab = async (): Promise<string | undefined> => (await lab.worker(peer))?.publicName

  async function typeName(name: string, on = tab): Promise<void> {
    await on.evaluate(`(it => { it.closest('details').open = true; it.value = ''; it.focus() })(
      document.getElementById('public-name'))`)
    for (const character of name) await on.call('Input.insertText', { text: character })
  }

  it('is paid for a result that was being checked when its tab closed', async () => {
    const checker = await lab.addVolunteer()
    await lab.machines.output('echo spin-8 >one.txt')
    const { id } = await lab.json<JobView>('job run --app ./behaviour --input one.txt --replicas 2 --detach')
    const job = async () => await lab.json<JobView>(`job describe ${id}`)
    const states = async () => (await lab.json<{ tasks: { worker: string; state: string }[] }>(`job tasks ${id}`)).tasks
    const isRunning = async () =>
      (await lab.json<WorkerStatus>('status --data ~/.local/share/nightshift/worker', checker)).running.length > 0
    await until(isRunning)
    await lab.json('node pause', checker)
    await expect
      .poll(states, PATIENCE)
      .toContainEqual(
        expect.objectContaining({ worker: peer, state: expect.not.stringMatching(/LEASED|RUNNING|COMMITTED/) })
      )
    await tab.close()
    await lab.json('node resume', checker)
    // a job with two replicas starts a run only while two workers are there
    await lab.addVolunteer()
    await expect.poll(job, PATIENCE).toMatchObject({ state: 'COMPLETED' })
    tab = await browser.open(lab.link)
    await lend(tab)
    await expect.poll(async () => Number((await totalsOf(tab)).earned), PATIENCE).toBeGreaterThan(0)
  })

  it('saves a name at once, with its joiners, and marks only a saved name as its own', async () => {
    await typeName(PERSIAN)
    await press(tab, 'Save')
    await expect.poll(nameAtLab, PATIENCE).toBe(PERSIAN)
    const ownRow = `document.querySelector('#contributors [aria-current]')?.innerText ?? ''`
    await expect.poll(async () => await tab.evaluate(ownRow), PATIENCE).toContain(PERSIAN)

    const visitor = await lab.own(openChromium(await lab.addHost())).open(lab.link)
    await expect.poll(async () => await text('contributors', visitor), PATIENCE).toContain(PERSIAN)
    await typeName(PERSIAN, visitor)
    await lab.machines.output(`nightshift page news '${PERSIAN} 2 (نسخه)!'`)
    await expect.poll(async () => await text('news', visitor), PATIENCE).toContain(PERSIAN)
    expect(await visitor.evaluate(ownRow)).toBe('')
    expect(await visitor.evaluate(`getComputedStyle(document.querySelector('#news-items div')).direction`)).toBe('rtl')
  })

  it('stops all tabs, withdraws its name without lending, and keeps it withdrawn', async () => {
    const second = await browser.open(lab.link)
    await press(second, 'Lend this computer')
    await waitForState(second, 'elsewhere')
    await stop(tab)
    await waitForState(second, 'stopped')

    await typeName('')
    await press(tab, 'Save')
    await expect.poll(async () => await text('names-state'), PATIENCE).toBe('Saved.')
    await expect.poll(async () => await lab.worker(peer), PATIENCE).toMatchObject({ connected: false })
    expect([await nameAtLab(), await stateOf(tab)]).toEqual([undefined, 'stopped'])

    await tab.close()
    tab = second
    await lend(tab)
    await expect.poll(async () => await lab.worker(peer), PATIENCE).toMatchObject({ connected: true })
    expect(await nameAtLab()).toBeUndefined()
  })

  it('sees that the figures are stale while the lab is down, and that the page has closed', async () => {
    await lab.machines.kill('coordinator')
    await expect.poll(async () => await text('stale'), PATIENCE).not.toBe('')
    await lab.startCoordinator()
    await expect.poll(async () => await text('stale'), PATIENCE).toBe('')

    const { invitations } = await lab.json<{ invitations: { id: string }[] }>('invite list')
    for (const { id } of invitations) await lab.json(`invite revoke ${id}`)
    await expect.poll(async () => await stateOf(tab), PATIENCE).toBe('closed')
    expect(await tab.evaluate(`document.getElementById('lend').disabled`)).toBe(true)
    expect(await text('export')).not.toBe('')
  })
})
