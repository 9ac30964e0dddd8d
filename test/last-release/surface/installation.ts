import { type ChildProcess, fork } from 'node:child_process'
import { once } from 'node:events'
import { mkdtempSync } from 'node:fs'
import { rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { launch, type StartedNode } from '../../support/nodes.ts'

/** A built checkout of this or the last release, used through its command line in a temporary directory. */
export class Installation {
  readonly dir = mkdtempSync(join(tmpdir(), 'nightshift-surface-'))
  readonly #main: string
  readonly #runner: ChildProcess
  readonly #nodes: StartedNode[] = []
  readonly #env = {
    NIGHTSHIFT_DATA: this.dir,
    NIGHTSHIFT_CONFIG: join(this.dir, 'config'),
    NIGHTSHIFT_CLUSTER: join(this.dir, 'cluster')
  }

  constructor(root: string) {
    this.#main = join(root, 'dist/cli/main.js')
    this.#runner = fork(join(import.meta.dirname, 'cli-runner.mjs'), [this.#main], {
      cwd: this.dir,
      env: { ...process.env, ...this.#env },
      execArgv: [],
      stdio: ['ignore', 'ignore', 'ignore', 'ipc']
    })
  }

  /** Starts a node whose data directory is `name`. Commands find the one that is named after its role. */
  async start(role: 'coordinator' | 'worker', args: readonly string[] = [], name: string = role): Promise<StartedNode> {
    const local = ['--listen', '/ip4/127.0.0.1/tcp/0', '--profile', 'local', '--no-containers']
    const node = await launch([], role, join(this.dir, name), [...local, ...args], this.#env, this.#main)
    this.#nodes.push(node)
    return node
  }

  /** Runs a command with `--output json`. `json` is its last line. */
  async run(line: string): Promise<{ code: number; json: any }> {
    this.#runner.send([...line.split(' '), '--output', 'json'])
    const [{ code, stdout }] = (await once(this.#runner, 'message')) as [{ code: number; stdout: string }]
    return { code, json: JSON.parse(stdout.trim().split('\n').at(-1) || 'null') }
  }

  async close(): Promise<void> {
    this.#runner.kill('SIGKILL')
    for (const node of this.#nodes.reverse()) await node.stop()
    await rm(this.dir, { recursive: true, force: true })
  }
}
