import { describe } from 'vitest'
import { contractSuite } from '../support/contract.ts'
import { localNetwork } from '../support/network.ts'
import { CONTAINER_SKIP_REASON } from './support/engine.ts'
import { CONTAINERS, importPython, NO_PYTHON } from './support/python.ts'

const BLOCK = { platform: 'docker', container: 'python:3.12-slim' }

describe.skipIf((CONTAINER_SKIP_REASON ?? NO_PYTHON) !== undefined)(
  'what blocks see in containers, from partitioner to assembler',
  () => {
    contractSuite({
      open: async () => {
        const network = await localNetwork(2, '1000', CONTAINERS)
        await importPython(network)
        return network
      },
      blocks: { app: BLOCK, partitioner: BLOCK, assembler: BLOCK },
      allowWasm: false
    })
  }
)
