import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { beforeEach } from 'vitest'
import { type StartedNode, startNode } from './nodes.ts'

interface NodesOfTest {
  readonly dir: string
  /** Starts a node with the data directory `dir/name`. */
  readonly start: (
    role: 'coordinator' | 'worker',
    name: string,
    args?: readonly string[],
    env?: NodeJS.ProcessEnv
  ) => Promise<StartedNode>
}

/** Gives each test a directory for its nodes, and kills them afterwards. */
export function nodesOfEachTest(): NodesOfTest {
  let dir = ''
  let nodes: StartedNode[] = []
  beforeEach(async ({ onTestFinished }) => {
    dir = await mkdtemp(join(tmpdir(), 'nightshift-e2e-'))
    nodes = []
    // Unlike afterEach, this runs after the test's own clean-up, which may stop other processes that write there.
    onTestFinished(async () => {
      await Promise.all(nodes.map(async node => await node.stop('SIGKILL')))
      await rm(dir, { recursive: true, force: true })
    })
  })
  return {
    get dir() {
      return dir
    },
    start: async (role, name, args = [], env = {}) => {
      const node = await startNode(role, join(dir, name), ['--log-level', 'warn', ...args], env)
      nodes.push(node)
      return node
    }
  }
}
