import { join } from 'node:path'
import type { Browser, BrowserContextOptions, Locator, Page } from 'playwright-core'
import {
  serveCoordinator,
  type ServedCoordinator,
  type ServedCoordinatorOptions
} from '../../../src/api/coordinator.ts'
import { serveWorker } from '../../../src/api/worker.ts'
import type { WorkerNode } from '../../../src/node/worker-handle.ts'
import { findCoordinator } from '../../../src/sdk/client/connect.ts'
import type { Nightshift } from '../../../src/sdk/client/nightshift.ts'
import { createLogger } from '../../../src/util/logger.ts'
import { openBrowser, openPage, signIn } from '../../support/browser.ts'
import { Api } from '../../support/nodes.ts'
import { freePort } from '../../support/data-servers.ts'
import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'

const COMMON = { mdns: false, profile: 'local', log: createLogger('silent'), allowProcessIsolation: true } as const

/** A browser, and a coordinator and a worker on loopback that can each be stopped and started again. */
export class DashboardLab {
  readonly dir: string
  readonly browser: Browser
  coordinator!: ServedCoordinator
  worker: WorkerNode | undefined
  api!: Api
  client!: Nightshift
  readonly #options: ServedCoordinatorOptions

  private constructor(dir: string, browser: Browser, options: ServedCoordinatorOptions) {
    this.dir = dir
    this.browser = browser
    this.#options = options
  }

  static async start(options: Partial<ServedCoordinatorOptions> = {}): Promise<DashboardLab> {
    const dir = await mkdtemp(join(tmpdir(), 'nightshift-test-'))
    const lab = new DashboardLab(dir, await openBrowser(), {
      ...COMMON,
      dataDir: join(dir, 'coordinator'),
      listen: [`/ip4/127.0.0.1/tcp/${await freePort()}`],
      apiPort: await freePort(),
      peers: [],
      trusted: [],
      admit: 'anyone',
      openingBalance: '999.99',
      ...options
    })
    await lab.startCoordinator()
    return lab
  }

  dataDir(role: 'coordinator' | 'worker'): string {
    return join(this.dir, role)
  }

  async startCoordinator(): Promise<void> {
    this.coordinator = await serveCoordinator(this.#options)
    this.api = await Api.of(this.dataDir('coordinator'))
    this.client = await findCoordinator(this.dataDir('coordinator'))
  }

  async startWorker({ isOwn = true } = {}): Promise<WorkerNode> {
    const { addresses, peerId } = this.coordinator
    this.worker = await serveWorker({
      ...COMMON,
      dataDir: this.dataDir('worker'),
      listen: ['/ip4/127.0.0.1/tcp/0'],
      peers: addresses,
      own: isOwn ? [peerId] : [],
      slots: 1,
      ownerSettings: { profile: 'always' }
    })
    if (isOwn) await this.coordinator.addOwnWorker(this.worker.peerId)
    return this.worker
  }

  async stopWorker(): Promise<void> {
    await this.worker?.close({ drain: false })
    this.worker = undefined
  }

  /** Opens a node's dashboard in a browser profile of its own, signed in. */
  async open(role: 'coordinator' | 'worker', options?: BrowserContextOptions): Promise<Page> {
    const { page } = await openPage(this.browser, options)
    await signIn(page, this.dataDir(role))
    return page
  }

  /** Open pages keep polling their node. */
  async closePages(): Promise<void> {
    for (const context of this.browser.contexts()) await context.close()
  }

  async close(): Promise<void> {
    await this.browser.close()
    await this.stopWorker()
    await this.coordinator.close()
    await rm(this.dir, { recursive: true, force: true })
  }
}

export const button = (page: Page, name: string): Locator => page.getByRole('button', { name, exact: true })

export async function visit(page: Page, path: string): Promise<void> {
  await page.goto(new URL(path, page.url()).href)
}

/** Clicks, and answers the question that follows. Returns the question. */
export async function clickAndAnswer(target: Locator, isAccepted: boolean): Promise<string> {
  const answered = target
    .page()
    .waitForEvent('dialog')
    .then(async dialog => {
      await (isAccepted ? dialog.accept() : dialog.dismiss())
      return dialog.message()
    })
  await target.click()
  return await answered
}

export async function choose(page: Page, label: string, option: string | RegExp): Promise<void> {
  await page.getByRole('combobox', { name: label, exact: true }).click()
  await page.getByRole('option', { name: option, exact: true }).click()
}
