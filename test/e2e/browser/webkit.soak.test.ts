import { describe, expect, it, onTestFinished } from 'vitest'
import { until } from '../../support/command.ts'
import { lend, peerOf } from './browser.ts'
import { canBrowse, WebLab } from './lab.ts'
import { openWebKit } from './webkit.ts'

describe.runIf(await canBrowse('WebKitWebDriver', 'xvfb-run', 'clang'))('a tab of WebKit', () => {
  it('runs a C app and a numpy app, agrees with a native volunteer, and is paid', async () => {
    const lab = await WebLab.start()
    onTestFinished(async () => await lab.close())
    await lab.addApp('primes', 'primes.c')
    await lab.addApp('squares', 'squares.py')
    await lab.addNumpy('squares')
    const tab = await lab.own(openWebKit(await lab.addHost())).open(lab.link)
    await lend(tab)
    await lab.addVolunteer()
    const peer = await peerOf(tab)
    // the primes are from OEIS A000720
    const expected = {
      primes: ['result 1 9592', 'result 2 17984'],
      squares: ['result 1 332833500', 'result 2 2664667000']
    }
    for (const [app, results] of Object.entries(expected)) {
      const before = await lab.worker(peer)
      // a tab is far slower at Python, so a reference run can decide a chunk that it is late with
      await until(async () => {
        const job = await lab.run(app, 2, '--replicas 2')
        expect(job).toMatchObject({ state: 'COMPLETED', disputes: 0, warnings: [] })
        expect(await lab.results(app)).toEqual(results)
        return ((await lab.worker(peer))?.accepted ?? 0) >= (before?.accepted ?? 0) + 2
      }, 600_000)
      const after = await lab.worker(peer)
      expect(after).toMatchObject({ name: 'Safari', strikes: 0 })
      expect(Number(after?.earned)).toBeGreaterThan(Number(before?.earned))
    }
  }, 900_000)
})
