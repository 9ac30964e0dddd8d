import { mkdtemp, rm, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { describe, expect, it, onTestFinished } from 'vitest'
import { NodeCalendar } from '../../src/node/node-calendar.ts'
import { NEW_DATE_TRIAL_MS, steadyClock } from '../../src/node/system-services.ts'

const START = 1_700_000_000_000
const HOUR = 3_600_000
const DAY = 24 * HOUR

/** A machine whose monotonic clock stops during sleep, as Linux's does. */
function machine() {
  const times = { date: START, elapsed: 500, uptime: HOUR }
  const pass = (ms: number, ...clocks: (keyof typeof times)[]) => clocks.forEach(name => (times[name] += ms))
  return {
    clock: () => steadyClock({ date: () => times.date, elapsed: () => times.elapsed, uptime: () => times.uptime }),
    wait: (ms: number) => pass(ms, 'date', 'elapsed', 'uptime'),
    sleep: (ms: number) => pass(ms, 'date', 'uptime'),
    set: (ms: number) => pass(ms, 'date'),
    reboot: () => void (times.uptime = 0),
    move: (uptime: number) => void (times.uptime = uptime)
  }
}

describe('steadyClock', () => {
  it('catches up after a suspend that stops the monotonic clock', () => {
    const { clock, wait, sleep } = machine()
    const { now } = clock()
    wait(HOUR)
    sleep(8 * HOUR)
    wait(10)
    expect(now()).toBe(START + 9 * HOUR + 10)
  })

  it('stays monotonic when the wall clock is set back, and still counts sleep', () => {
    const { clock, wait, set, sleep } = machine()
    const { now } = clock()
    set(-DAY)
    wait(10)
    expect(now()).toBe(START + 10)
    sleep(HOUR)
    expect(now()).toBe(START + HOUR + 10)
  })

  it('follows a later date only once it has lasted', () => {
    const { clock, wait, set } = machine()
    const { now } = clock()
    set(60 * DAY)
    expect(now()).toBe(START)
    wait(4000)
    set(-60 * DAY)
    wait(HOUR)
    expect(now()).toBe(START + HOUR + 4000)
    set(DAY)
    expect(now()).toBe(START + HOUR + 4000)
    wait(NEW_DATE_TRIAL_MS)
    expect(now()).toBe(START + DAY + HOUR + 4000 + NEW_DATE_TRIAL_MS)
  })
})

describe('the age of a date', () => {
  async function node() {
    const dir = await mkdtemp(join(tmpdir(), 'nightshift-calendar-'))
    const host = machine()
    let calendar = new NodeCalendar(dir, host.clock())
    onTestFinished(async () => {
      await calendar.close()
      await rm(dir, { recursive: true })
    })
    const restart = async (meanwhile: () => unknown) => {
      await calendar.close()
      await meanwhile()
      calendar = new NodeCalendar(dir, host.clock())
    }
    return { ...host, dir, restart, date: () => calendar.date(), ageOf: (date: number) => calendar.ageOf(date) }
  }

  it('counts running, sleep, and the time that the node was stopped', async () => {
    const { date, ageOf, wait, sleep, restart } = await node()
    const then = date()
    wait(DAY)
    sleep(2 * DAY)
    await restart(() => wait(4 * DAY))
    expect(ageOf(then)).toBe(7 * DAY)
  })

  it.for([60 * DAY, -60 * DAY, -START + DAY])('does not change when the clock is set by %i ms and back', async ms => {
    const { date, ageOf, wait, set, restart } = await node()
    const before = date()
    wait(HOUR)
    date()
    set(ms)
    const during = date()
    await restart(() => wait(10 * HOUR))
    expect(ageOf(before)).toBe(11 * HOUR)
    set(-ms)
    date()
    wait(HOUR)
    expect([ageOf(before), ageOf(during)]).toEqual([12 * HOUR, 11 * HOUR])
  })

  it('counts only the uptime after a reboot', async () => {
    const { date, ageOf, wait, set, reboot, restart } = await node()
    const then = date()
    wait(DAY)
    await restart(() => [reboot(), set(60 * DAY), wait(HOUR)])
    expect(ageOf(then)).toBe(DAY + HOUR)
  })

  it('does not take over the uptime of another machine', async () => {
    const { date, ageOf, wait, move, restart } = await node()
    const then = date()
    await restart(() => [wait(HOUR), move(400 * DAY)])
    expect(ageOf(then)).toBe(HOUR)
  })

  it('starts again if the record is damaged', async () => {
    const { date, ageOf, wait, dir, restart } = await node()
    const then = date()
    wait(DAY)
    await restart(async () => await writeFile(join(dir, 'passed-time.json'), '{"spans": [1]}'))
    wait(HOUR)
    expect(ageOf(then)).toBe(HOUR)
  })
})
