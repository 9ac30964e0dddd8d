import { existsSync, realpathSync } from 'node:fs'
import { chmod, chown, mkdir, mkdtemp, symlink, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { basename, join, resolve } from 'node:path'
import { afterAll, beforeAll, describe, expect, it, vi } from 'vitest'
import { removeTree } from '../../src/fs/remove-tree.ts'
import { CHECKOUT, outputOf, renderChart } from '../support/helm-chart.ts'
import { HAS_ENGINE, SOCKET } from './support/engine.ts'

/** An image from the Dockerfile. Building one takes minutes, so the default is this host's programs in an empty one. */
const IMAGE = process.env['NIGHTSHIFT_TEST_IMAGE']
const HOST_MOUNTS = [
  ...['/usr', '/bin', '/lib', '/lib64', '/etc/alternatives'].filter(existsSync).map(path => `${path}:${path}`),
  ...['dist', 'node_modules', 'package.json'].map(name => `${realpathSync(CHECKOUT + name)}:/app/${name}`),
  `${resolve(process.execPath, '../..')}:/node`
].map(mount => `--volume=${mount}:ro`)
const NODE = IMAGE === undefined ? '/node/bin/node' : 'node'
const CLI = IMAGE === undefined ? [NODE, '/app/dist/cli/main.js'] : ['nightshift']
const SERVICE = 'demo.batch.svc'
const SLOWLY = { interval: 2000, timeout: 200_000 }

interface Pod {
  readonly securityContext: { readonly runAsUser: number; readonly runAsGroup: number; readonly fsGroup: number }
  readonly volumes: readonly { name: string; secret?: { items?: readonly { key: string }[] } }[]
  readonly containers: readonly {
    readonly name: string
    readonly args: readonly string[]
    readonly env: readonly { name: string; value: string }[]
    readonly volumeMounts: readonly { name: string; mountPath: string; readOnly?: boolean }[]
    readonly resources: { readonly limits?: { cpu: string; memory: string } }
  }[]
}

describe.runIf(HAS_ENGINE)("the chart's pods as unprivileged containers", () => {
  let dir: string
  /** of the network and the empty image, and the prefix of the containers */
  let id: string
  let chart: Record<string, any>
  const docker = async (...args: readonly string[]) => await outputOf(['docker', '-H', `unix://${SOCKET}`, ...args])
  const shell = async (script: string) =>
    await docker('exec', `${id}-coordinator`, 'sh', '-ec', `ns() { ${CLI.join(' ')} "$@"; }; cd; ${script}`)
  const get = async (url: string, key = '$(cat /credentials/metrics-key)') =>
    await shell(`NODE_EXTRA_CA_CERTS=/credentials/tls.crt KEY=${key} ${NODE} -e '
      fetch("${url}", { headers: { authorization: "Bearer " + process.env.KEY } }).then(r => r.text()).then(console.log)'`)

  /** Creates volumes with the modes and symlinks of a kubelet. */
  async function createVolume(pod: Pod, name: string): Promise<string> {
    const path = await mkdtemp(join(dir, name))
    const { secret } = pod.volumes.find(volume => volume.name === name) ?? {}
    await chown(path, 0, pod.securityContext.fsGroup)
    await chmod(path, secret === undefined ? 0o2777 : 0o3777)
    if (secret === undefined) return path
    const data = chart['Secret'].data as Record<string, string>
    await mkdir(join(path, '..data'))
    for (const key of secret.items?.map(item => item.key) ?? Object.keys(data)) {
      await writeFile(join(path, '..data', key), atob(data[key] ?? ''))
      await symlink(`..data/${key}`, join(path, key))
    }
    await outputOf(['chmod', '-R', 'a+rX', path])
    return path
  }

  async function startPod(pod: Pod, ...flags: string[]): Promise<void> {
    const { name, args, env, volumeMounts, resources } = pod.containers[0]!
    const { limits } = resources
    for (const { name, mountPath, readOnly } of volumeMounts)
      flags.push(`--volume=${await createVolume(pod, name)}:${mountPath}:${readOnly === true ? 'ro' : 'rw'}`)
    await docker(
      ...['run', '--detach', '--pull=never', `--name=${id}-${name}`, `--hostname=${name}`, `--network=${id}`, ...flags],
      ...['--read-only', '--cap-drop=ALL', '--security-opt=no-new-privileges'],
      `--user=${pod.securityContext.runAsUser}:${pod.securityContext.runAsGroup}`,
      ...env.map(variable => `--env=${variable.name}=${variable.value}`),
      ...(limits === undefined ? [] : [`--cpus=${limits.cpu}`, `--memory=${limits.memory}B`]),
      ...(IMAGE === undefined ? [...HOST_MOUNTS, id, 'tini', '--', ...CLI] : [IMAGE]),
      ...args
    )
  }

  beforeAll(async () => {
    dir = await mkdtemp(join(tmpdir(), 'nightshift-pods-'))
    id = basename(dir).toLowerCase()
    chart = await renderChart('image=nightshift,keda.enabled=true,workers.cores=1,workers.memoryMiB=2048')
    await writeFile(join(dir, 'empty.tar'), Buffer.alloc(1024))
    await docker('import', join(dir, 'empty.tar'), id)
    await docker('network', 'create', '--internal', id)
    // no name may be looked up outside this network
    await startPod(chart['StatefulSet'].spec.template.spec as Pod, `--network-alias=${SERVICE}`, '--dns=127.0.0.1')
    const { path, port } = chart['StatefulSet'].spec.template.spec.containers[0].readinessProbe.httpGet
    await vi.waitFor(async () => expect(await get(`https://127.0.0.1:${port}${path}`, '')).toBe('ok'), SLOWLY)
  })

  afterAll(async () => {
    await docker('rm', '--force', `${id}-coordinator`, `${id}-worker`).catch(() => undefined)
    await docker('network', 'rm', id)
    await docker('rmi', id)
    await removeTree(dir)
  })

  it('asks for a worker when a map waits, and runs it there', async () => {
    const { url, valueLocation } = chart['ScaledJob'].spec.triggers[0].metadata
    const wanted = async (): Promise<unknown> => JSON.parse(await get(url as string))[valueLocation] as unknown
    expect(await wanted()).toBe(0)
    const mapped = shell(`mkdir work; cd work; echo abc >in
      export NIGHTSHIFT_SHARE=snapshot
      ns map 'tr a-z A-Z <{} >out; uname -n; id -u; ls /credentials; env | grep -c ns[j]oin || :' ::: in; cat out`)
    await expect.poll(wanted, SLOWLY).toBe(1)
    await startPod(chart['ScaledJob'].spec.jobTargetRef.template.spec as Pod, '--dns=127.0.0.1')
    expect((await mapped).split('\n')).toEqual(['worker', '10001', 'join-token', '0', 'ABC'])
    expect(Object.values(JSON.parse(await shell('ns node list --output json')) as object)).toContainEqual([
      expect.objectContaining({ name: 'worker', cores: 1, memoryMiB: 1792, isolation: 'process' })
    ])
  })

  it('runs an ordinary job for a client that logged in', async () => {
    const output = await shell(`ns key create laptop | head -1 >/tmp/key
      export HOME=/tmp/laptop NIGHTSHIFT_DATA=/tmp/laptop/data; mkdir -p ~/work; cd ~/work; echo remote >in
      ns login https://localhost:4800 --ca /credentials/tls.crt --key-file /tmp/key >&2
      ns map in -- cat {}`)
    expect(output).toBe('remote')
  })

  it('leaves the machine list at SIGTERM', async () => {
    await docker('kill', '--signal=TERM', `${id}-worker`)
    expect(await docker('wait', `${id}-worker`)).toBe('0')
    await expect.poll(async () => await shell('ns node list --output json'), SLOWLY).not.toContain('"peer"')
  })
})
