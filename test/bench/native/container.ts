import { existsSync } from 'node:fs'
import { Readable } from 'node:stream'
import { ApiClient } from '../../../src/sdk/client/api-client.ts'
import { readEndpoint } from '../../../src/api/endpoint.ts'
import { archiveOf, BUSYBOX, busyboxLayer, makeImage } from '../../containers/support/image.ts'
import { SmallCluster } from '../small-chunks.ts'
import { atMost, type Line, NotMeasured } from './lines.ts'

const IMAGE = 'busybox:bench'
const TASKS = 100
const MANIFEST = {
  name: 'container-noop',
  version: '1.0',
  type: 'app',
  description: '',
  entrypoint: 'main.sh',
  platform: 'docker',
  platform_config: { container: IMAGE },
  device_requirements: {},
  determinism: 'bitwise'
}

/** Measures per-task overhead with a no-op app in an engineless container. */
export async function warmContainer(): Promise<readonly Line[]> {
  if (BUSYBOX === undefined || !existsSync(BUSYBOX))
    throw new NotMeasured('busybox is missing, "apt install busybox-static" brings it')
  const cluster = await SmallCluster.start({ workers: 1, workerArgs: ['--engine', 'none', '--containers-of-others'] })
  try {
    const { api, coordinator } = cluster
    const endpoint = await readEndpoint(coordinator.dataDir)
    if (endpoint === undefined) throw new Error('the coordinator has no API')
    const archive = await archiveOf(makeImage([await busyboxLayer()]), IMAGE)
    await new ApiClient(endpoint).putStream(`/v1/dev/images?name=${IMAGE}`, Readable.from([archive]))
    const script = { path: 'main.sh', ...(await api.upload(Buffer.from(':\n'))) }
    const { hash } = (await api.call('POST', '/v1/dev/blocks', {
      manifest: MANIFEST,
      files: [script],
      register: false
    })) as { hash: string }
    await cluster.run({ chunks: 20, app: `sha256:${hash}` })
    const { coordinatorMs, workersMs } = await cluster.run({ chunks: TASKS, app: `sha256:${hash}` })
    return [
      atMost(
        40,
        ' ms',
        'CPU overhead of a warm container task, no engine',
        coordinatorMs + workersMs,
        `${(coordinatorMs + workersMs).toFixed(0)} ms, ${coordinatorMs.toFixed(1)} ms of them in the coordinator`
      )
    ]
  } finally {
    await cluster.close()
  }
}
