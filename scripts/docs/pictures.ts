// Takes the manual's screenshots of a real lab: a coordinator, three volunteers and a tab. Needs Chromium and a build.
// "npm run docs:pictures" runs it in a network namespace, because its coordinator is a public one.
import { execFile } from 'node:child_process'
import { mkdtemp, rm, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join, resolve } from 'node:path'
import { promisify } from 'node:util'
import type { Page } from 'playwright-core'
import sharp from 'sharp'
import type { JobView } from '../../src/model/job-view.ts'
import { openBrowser, openPage, signIn } from '../../test/support/browser.ts'
import { until } from '../../test/support/command.ts'

const VOLUNTEERS = { workshop: 'Physics', 'reading-room': 'Library', 'old-laptop': 'Physics' }
const ABOUT = `We draw the **Mandelbrot set** in tiles. Your computer takes one tile at a time, and others check its result.

This is the example that comes with Nightshift. A real lab describes its research here.`

const dir = await mkdtemp(join(tmpdir(), 'nightshift-pictures-'))

/** Runs a command as one of the machines, and returns its JSON. */
async function on<T>(machine: string, ...args: readonly string[]): Promise<T> {
  const home = join(dir, machine)
  const env = { ...process.env, DOCKER_HOST: 'none', NIGHTSHIFT_DATA: home, NIGHTSHIFT_CONFIG: join(home, 'config') }
  const command = [resolve('dist/cli/main.js'), ...args, '--output', 'json']
  return JSON.parse((await promisify(execFile)(process.execPath, command, { env })).stdout) as T
}

async function render(name: string, tilesAcross: number, ...more: readonly string[]): Promise<JobView> {
  const tiles = Array.from({ length: tilesAcross }, (_, i) => i)
  const blocks = ['--app', 'examples/mandelbrot-tile', '--allow-wasm', '--partitioner', 'params']
  const params = [`partitioner.grid=${JSON.stringify({ x: tiles, y: tiles })}`, `app.tiles=${tilesAcross}`]
  return await on('lab', 'job', 'run', '--name', name, ...blocks, ...params.flatMap(it => ['--param', it]), ...more)
}

async function save(page: Page, name: string): Promise<void> {
  await sharp(await page.screenshot())
    .webp({ quality: 85 })
    .toFile(`docs/pictures/${name}.webp`)
}

const browser = await openBrowser()
try {
  const { link, invitation } = await on<{ link: string; invitation: string }>(
    'lab',
    'invite',
    '--web',
    '--name',
    'Fractal lab'
  )
  await writeFile(join(dir, 'about.md'), ABOUT)
  await on('lab', 'page', 'about', join(dir, 'about.md'))
  for (const [name, team] of Object.entries(VOLUNTEERS)) {
    await on(name, 'config', 'set', 'profile', 'always')
    await on(
      name,
      'lend',
      invitation,
      '--name',
      name,
      '--public-name',
      name,
      '--team',
      team,
      '--no-containers-of-others'
    )
  }
  const options = { viewport: { width: 1280, height: 800 }, deviceScaleFactor: 1.5, colorScheme: 'dark' } as const
  const [{ page: tab }, { page }] = [await openPage(browser, options), await openPage(browser, options)]
  await on('lab', 'page', 'news', 'The poster has started: 36 tiles at full size.')
  await tab.goto(link)
  await tab.getByRole('button', { name: 'Lend this computer' }).click()
  const preview = await render('preview', 3, '--out', join(dir, 'preview'))
  const poster = await render(
    'poster',
    6,
    '--detach',
    '--param',
    'app.size=3000',
    '--param',
    'app.preview=true',
    '--param',
    'app.iterations=150'
  )
  await on('lab', 'page', 'show', preview.id, '--title', 'A preview')
  await on('lab', 'page', 'show', poster.id, '--title', 'The poster')
  // only a tile with some detail makes a large file
  const isDetailed = async (): Promise<boolean> =>
    ((await tab.locator('#preview img').getAttribute('src')) ?? '').length > 20_000
  await until(async () => (await isDetailed()) && (await tab.locator('#tasks li').count()) > 0, 600_000)
  await save(tab, 'lab-page')
  await until(async () => (await on<JobView>('lab', 'job', 'describe', poster.id)).chunks.done >= 12, 600_000)

  await signIn(page, join(dir, 'lab/coordinator'))
  await page.goto(new URL(`/jobs/${poster.id}`, page.url()).href)
  await page.getByText('reading-room').first().waitFor()
  await save(page, 'job')
  await signIn(page, join(dir, 'workshop/worker'))
  await page.getByText('Fractal lab').first().waitFor()
  await save(page, 'worker')
} finally {
  await browser.close()
  for (const machine of [...Object.keys(VOLUNTEERS), 'lab']) await on(machine, 'down').catch(() => undefined)
  await rm(dir, { recursive: true, force: true })
}
