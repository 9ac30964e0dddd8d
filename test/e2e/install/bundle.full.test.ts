import { chmod, copyFile, mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { basename, join } from 'node:path'
import { describe, expect, it, onTestFinished } from 'vitest'
import type { ServedWorkerStatus } from '../../../src/api/worker.ts'
import type { JobView } from '../../../src/model/job-view.ts'
import { VERSION } from '../../../src/util/program-files.ts'
import { until } from '../../support/command.ts'
import { openChromium } from '../browser/chromium.ts'
import { canBrowse, installPackage, WebLab } from '../browser/lab.ts'

const LATER = '99.0.0'
const COMMAND = '~/.local/bin/nightshift'

/** Gives the lab the bundle that scripts/release has built. In other runs, the lab makes one. */
async function bundleOf(lab: WebLab): Promise<string> {
  const released = process.env['NIGHTSHIFT_TEST_BUNDLE']
  if (released === undefined) return (await lab.json<{ file: string }>('bundle')).file
  const file = lab.machines.path(basename(released))
  await copyFile(released, file)
  await chmod(file, 0o644)
  return file
}

describe.runIf(await canBrowse('chromium', 'curl'))('a volunteer without root or Node', () => {
  it("follows the page's lines, is paid, upgrades and uninstalls", async () => {
    const dir = await mkdtemp(join(tmpdir(), 'nightshift-install-'))
    onTestFinished(async () => await rm(dir, { recursive: true, force: true }))
    const lab = await WebLab.start(await installPackage(dir))
    onTestFinished(async () => await lab.close())
    const { machines } = lab
    const file = await bundleOf(lab)
    await lab.json(`page download ${file}`)
    await lab.addApp('behaviour', 'behaviour.py')

    const host = await lab.addHost()
    // so that its three downloads do not wait for the rate limit
    await lab.json(`page allow ${machines.ipOf(host.name)}`)
    const browser = openChromium({ ...host, profile: join(dir, 'profile') })
    const tab = await lab.own(browser).open(lab.link)
    const shown = async (): Promise<string> =>
      await tab.evaluate(`document.getElementById('lend-line')?.textContent ?? ''`)
    await until(async () => (await shown()) !== '')
    const lines = (await shown()).split('\n')
    expect(lines).toHaveLength(2)
    await browser.close()

    await machines.output('mkdir tools; ln -s /usr/bin/* tools; rm -f tools/{node,nodejs,npm,npx}')
    const paste = async (script: string) =>
      await machines.run(`PATH=${machines.path('tools')}\n${script}`, { on: host.name })
    const succeed = async (script: string): Promise<string> => {
      const { code, stdout, stderr } = await paste(script)
      expect(code, stdout + stderr).toBe(0)
      return stdout
    }
    const status = async () => JSON.parse(await succeed(`${COMMAND} status --output json`)) as ServedWorkerStatus
    await succeed('[ "$(id -u)" != 0 ] && ! command -v node npm nightshift')

    // a download that was changed on its way is not unpacked
    const stored = '.local/share/nightshift/coordinator/page/*'
    await machines.output(`echo >>${stored}`)
    expect((await paste(lines.join('\n'))).code).not.toBe(0)
    expect(await succeed('find . -mindepth 1 -type d')).toBe('')
    await machines.output(`truncate --size -1 ${stored}`)

    await succeed(lines.join('\n'))
    // a minimal system has no libatomic
    const libraries = await succeed('ldd ~/.local/lib/nightshift/node/bin/node')
    expect(libraries).not.toMatch(/libatomic\S* => (?!\S*nightshift\/node)/)
    // the default profile would pause under the load of other tests
    await succeed(`${COMMAND} config set profile always`)
    await until(async () => (await lab.workers()).some(it => it.platforms.includes('python-wasm') && it.slots > 0))
    expect((await lab.run('behaviour', ['one', 'two'])).state).toBe('COMPLETED')
    await until(async () => Number((await status()).total?.earned) > 0)
    const before = await status()
    expect(before).toMatchObject({ version: VERSION, upgrades: [] })

    // the lab upgrades, and makes the next bundle from a bundle
    await machines.output(`tar -xzf ${file}; mv ${file.replace('.tar.gz', '')} later
      sed -i 's/"version": "${VERSION}"/"version": "${LATER}"/' later/lib/package.json`)
    await machines.kill('coordinator')
    await lab.startCoordinator('later/nightshift')
    await until(async () => (await status()).upgrades?.length === 1)
    expect((await status()).upgrades).toMatchObject([{ version: LATER, lines: [] }])
    await machines.output('later/nightshift page download "$(later/nightshift bundle)"')
    await machines.kill('coordinator')
    await lab.startCoordinator('later/nightshift')
    await until(async () => (await status()).upgrades?.[0]?.lines.length === 2)
    const [download = '', restart = ''] = (await status()).upgrades?.[0]?.lines ?? []
    expect(await succeed(`${COMMAND} status`)).toContain(download)
    expect(download).toContain(LATER)
    await succeed(download)
    expect((await status()).version).toBe(VERSION)

    // a result that the lab has not seen survives the restart
    await machines.output('echo spin-6 >spin.txt')
    const { id } = await lab.json<JobView>('job run --app ./behaviour --partitioner lines --input spin.txt --detach')
    await until(async () => (await status()).running.length > 0)
    await machines.kill('coordinator')
    await until(async () => Number((await status()).pending) > 0)
    const { pending } = await status()
    await succeed(restart)
    expect(await status()).toMatchObject({ version: LATER, peerId: before.peerId, total: before.total, pending })
    await lab.startCoordinator('later/nightshift')
    await until(async () => (await lab.json<JobView>(`job describe ${id}`)).state === 'COMPLETED', 180_000)
    await until(async () => (await status()).total?.accepted === (before.total?.accepted ?? 0) + 1)
    expect((await status()).upgrades).toEqual([])

    expect((await machines.run('nightshift uninstall --yes')).stderr).toContain('NS_E_USAGE')
    expect((await paste(`NIGHTSHIFT_DATA=~ ${COMMAND} uninstall --yes`)).stderr).toContain('NS_E_USAGE')
    expect((await paste(`${COMMAND} uninstall`)).stderr).toContain('NS_E_USAGE')
    await succeed(`${COMMAND} uninstall --yes`)
    expect(await succeed('find . ! -type d -o -name "*nightshift*"')).toBe('')
    expect(await machines.pids('worker')).toEqual([])
  }, 1_800_000)
})
