import { execFileSync } from 'node:child_process'
import { describe, expect, it } from 'vitest'
import { DesktopSessions } from '../../../src/runtime/hardware/owner-activity.ts'
import { pageBytes } from '../../../src/runtime/hardware/page-size.ts'
import { isOnBattery } from '../../../src/runtime/hardware/power.ts'
import { folder } from '../../support/folder.ts'

const battery = (status: string) => ({ type: 'Battery', status })
const mains = (online: number) => ({ type: 'Mains', online })

describe.runIf(process.platform === 'linux')('Linux', () => {
  it.each<[boolean, Record<string, Record<string, string | number>>]>([
    [false, {}],
    [false, { ADP1: mains(1), BAT0: battery('Full') }],
    [false, { ACAD: mains(1), BAT1: battery('Not charging') }],
    [false, { AC: mains(0), ucsi: { type: 'USB', online: 2 }, BAT0: battery('Unknown') }],
    [false, { mouse: { ...battery('Discharging'), scope: 'Device' } }],
    [false, { AC: mains(0), BAT0: { ...battery('Unknown'), present: 0 } }],
    [true, { BATT: battery('Discharging') }],
    [true, { ADP1: mains(0), BAT0: battery('Not charging'), BAT1: battery('Discharging') }],
    [true, { ADP1: mains(0), CMB0: battery('Unknown'), mouse: { type: 'USB', online: 1, scope: 'Device' } }]
  ])('on battery is %s for %j', async (expected, supplies) => {
    const files = Object.entries(supplies).flatMap(([name, attributes]) =>
      Object.entries(attributes).map(([attribute, value]) => [`${name}/${attribute}`, `${value}\n`] as const)
    )
    expect(await isOnBattery(await folder(Object.fromEntries(files)))).toBe(expected)
  })

  it('has the page size of getconf', () => {
    expect(pageBytes()).toBe(Number(execFileSync('getconf', ['PAGESIZE'])))
  })
})

describe('a desktop session', () => {
  const session = (hints: object): string =>
    Object.entries({
      Id: 2,
      Type: 'wayland',
      State: 'active',
      IdleHint: 'no',
      IdleSinceHint: 0,
      LockedHint: 'no',
      ...hints
    })
      .map(entry => entry.join('='))
      .join('\n')

  it('of KDE is unknown at first, idle since it was locked, and in use once unlocked', () => {
    const sessions = new DesktopSessions()
    const idle = ['no', 'yes', 'yes', 'no', 'no', 'yes', 'yes'].map((LockedHint, i) =>
      sessions.idleMs(session({ Desktop: 'KDE', LockedHint }), i * 1000)
    )
    expect(idle).toEqual([undefined, 0, 1000, 0, 0, 0, 1000])
  })

  it('of GNOME follows its idle hint, and a login screen is not in use', () => {
    const idleMs = (hints: object) => new DesktopSessions().idleMs(session({ Service: 'gdm-password', ...hints }), 9000)
    expect(idleMs({})).toBe(0)
    expect(idleMs({ IdleHint: 'yes', IdleSinceHint: 2e6 })).toBe(7000)
    expect(idleMs({ Class: 'greeter' })).toBeUndefined()
  })
})
