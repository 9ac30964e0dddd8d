import type { Page } from 'playwright-core'
import { beforeAll, describe, expect, it } from 'vitest'
import { shortPeer } from '../../../src/model/labels.ts'
import type { OwnerRules } from '../../../src/model/owner-rules.ts'
import { askNode, hasBrowser } from '../../support/browser.ts'
import { button, clickAndAnswer, DashboardLab, visit } from './lab.ts'

const SETTINGS = '/v1/owner/settings'

describe.skipIf(!hasBrowser)("a worker's dashboard", () => {
  let lab: DashboardLab
  let page: Page
  beforeAll(async () => {
    lab = await DashboardLab.start({ admit: 'invited' })
    await lab.startWorker({ isOwn: false })
    page = await lab.open('worker', { timezoneId: 'UTC' })
    return async () => await lab.close()
  })

  const read = async () =>
    await askNode<{ settings: object; rules: OwnerRules }>(lab.dataDir('worker'), 'GET', SETTINGS)
  const setFromShell = async (change: object) =>
    await askNode(lab.dataDir('worker'), 'PUT', SETTINGS, { ...(await read()).settings, ...change })

  it('belongs to a machine that the lab lists as refused, and lets in', async () => {
    const ofLab = await lab.open('coordinator')
    await visit(ofLab, '/machines')
    const row = ofLab.getByRole('row').filter({ hasText: shortPeer(lab.worker?.peerId ?? '') })
    await row.getByRole('button', { name: 'Let in' }).click()
    await page.getByRole('heading', { name: /^Ready for/ }).waitFor()
    await button(ofLab, 'Let in').waitFor({ state: 'hidden' })
    await ofLab.close()
  })

  it('saves only the limits that were typed, and asks before it drops them', async () => {
    await setFromShell({ traffic: { gib: 5, days: 1 } })
    await visit(page, '/settings/limits')
    await page.getByText('GiB in 1 day').waitFor()
    await page.getByLabel('Download speed limit').pressSequentially('12.5')
    await clickAndAnswer(page.getByRole('link', { name: 'Hours' }), false)
    await setFromShell({ idle: { memory: 33 } })
    const disk = page.getByLabel('Disk limit')
    await disk.fill('25')
    for (const key of ['Backspace', 'Backspace']) await disk.press(key)
    await button(page, 'Save limits').click()
    await page.getByText('Enter a number.').waitFor()
    await disk.pressSequentially('7,5')
    await button(page, 'Save limits').click()
    await page.getByText('Limits saved').waitFor()
    const { rules } = await read()
    expect(rules).toMatchObject({ downloadMbit: 12.5, diskGib: 7.5, idle: { memory: 33 }, traffic: { days: 1 } })
  })

  it('completes the short id of a coordinator, and refuses one that it does not know', async () => {
    await visit(page, '/settings/limits')
    const field = page.getByLabel('Only for these coordinators')
    await field.fill('unknown1')
    await page.getByText(/knows no unknown1/).waitFor()
    await field.fill(shortPeer(lab.coordinator.peerId))
    await button(page, 'Save limits').click()
    await expect.poll(async () => (await read()).rules.coordinators.allow).toEqual([lab.coordinator.peerId])
  })

  it('keeps the minutes and the time zone of a schedule that gets another hour', async () => {
    await setFromShell({ schedule: { timeZone: 'Asia/Tokyo', hours: { monday: ['22:30-06:15'] } } })
    await visit(page, '/settings/hours')
    await button(page, 'monday 12 to 13').click()
    await button(page, 'Save schedule').click()
    await page.getByText('Schedule saved').waitFor()
    const hours = { monday: ['12:00-13:00', '22:30-24:00'], tuesday: ['00:00-06:15'], sunday: [] }
    expect((await read()).rules.schedule).toMatchObject({ timeZone: 'Asia/Tokyo', hours })
    await setFromShell({ schedule: null })
  })

  it('pauses until the same morning when it is past midnight', async () => {
    await visit(page, '/')
    await page.clock.setFixedTime('2027-01-09T00:56:00Z')
    await button(page, 'Pause').click()
    const asked = page.waitForRequest('**/v1/owner/pause')
    await page.getByRole('menuitem', { name: 'Until tomorrow' }).click()
    expect((await asked).postDataJSON()).toEqual({ forMs: (6 * 60 + 4) * 60_000 })
    await button(page, 'Resume').waitFor()
  })
})
