import { type ChildProcess, spawn } from 'node:child_process'
import { once } from 'node:events'
import { writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { afterAll, beforeAll, expect, it, vi } from 'vitest'
import { readJoinToken } from '../../src/network/join-token.ts'
import { selfSignedCertificate } from '../support/certificate.ts'
import { CHART, KUBERNETES_BIN, outputOf, renderChart } from '../support/helm-chart.ts'
import { Internet } from '../support/netns.ts'

let internet: Internet
const servers: { readonly process: ChildProcess; readonly exited: Promise<unknown> }[] = []

/** @param line a Kubernetes program and its arguments, separated by white space */
function inCluster(line: string): string[] {
  const [program, ...args] = line.split(/\s+/)
  const env = ['env', '-i', '-C', internet.dir, `HOME=${internet.dir}`, 'KUBECONFIG=kubeconfig']
  return [...internet.on('control'), ...env, `${KUBERNETES_BIN}/${program}`, ...args]
}

function serve(line: string): void {
  const process = spawn('setpriv', ['--pdeathsig', 'KILL', ...inCluster(line)], { stdio: 'ignore' })
  servers.push({ process, exited: once(process, 'exit') })
}

const kubectl = async (args: string, input?: string) => await outputOf(inCluster(`kubectl ${args}`), input)

async function dryRun(apiVersion: string, kind: string, spec: unknown): Promise<string> {
  const resource = JSON.stringify({ apiVersion, kind, metadata: { name: 'probe' }, spec })
  return await kubectl('create --dry-run=server --validate=strict --warnings-as-errors -o name -f -', resource)
}

beforeAll(async () => {
  internet = await Internet.make()
  await internet.host('control', 1)
  const kubeconfig = {
    clusters: [{ name: 'test', cluster: { server: 'https://127.0.0.1:6443', 'certificate-authority': 'tls.pem' } }],
    users: [{ name: 'test', user: { token: 'test' } }],
    contexts: [{ name: 'test', context: { cluster: 'test', user: 'test', namespace: 'batch' } }],
    'current-context': 'test'
  }
  await writeFile(join(internet.dir, 'kubeconfig'), JSON.stringify(kubeconfig))
  await writeFile(join(internet.dir, 'tls.pem'), selfSignedCertificate())
  await writeFile(join(internet.dir, 'tokens.csv'), 'test,admin,1,system:masters\n')
  serve('etcd --listen-client-urls=http://127.0.0.1:2379 --advertise-client-urls=http://127.0.0.1:2379')
  serve(`kube-apiserver --etcd-servers=http://127.0.0.1:2379 --bind-address=127.0.0.1 --advertise-address=11.22.33.1
    --tls-cert-file=tls.pem --tls-private-key-file=tls.pem --token-auth-file=tokens.csv
    --service-account-key-file=tls.pem --service-account-signing-key-file=tls.pem --service-account-issuer=test
    --service-cluster-ip-range=10.96.0.0/24 --disable-admission-plugins=ServiceAccount`)
  await vi.waitFor(async () => expect(await kubectl('get --raw /readyz')).toBe('ok'), {
    interval: 2000,
    timeout: 240_000
  })
  await kubectl('create namespace batch')
  await kubectl('label namespace batch pod-security.kubernetes.io/enforce=restricted')
})

afterAll(async () => {
  for (const server of servers) server.process.kill('SIGKILL')
  for (const { exited } of servers) await exited
  await internet.close()
})

it('installs, and keeps its credentials through an upgrade', async () => {
  const install = async (values: string): Promise<string> => {
    await outputOf([...inCluster(`helm upgrade --install --set ${values} demo`), CHART])
    return atob(await kubectl('get secret demo -o jsonpath={.data.join-token}'))
  }
  const token = await install('image=nightshift:1')
  expect(readJoinToken(token).addresses).toEqual(['/dns/demo.batch.svc/tcp/4001'])
  expect(await install('image=nightshift:2,workers.replicas=5')).toBe(token)
  expect(await kubectl('get deployment demo-worker -o jsonpath={.spec.replicas}')).toBe('5')
})

it("gives a worker's pod half its memory as shared memory", async () => {
  const { volumes, containers } = (await renderChart('image=nightshift,workers.memoryMiB=8192')).Deployment.spec
    .template.spec
  expect(volumes).toContainEqual({ name: 'shm', emptyDir: { medium: 'Memory', sizeLimit: '4096Mi' } })
  expect(containers[0]?.volumeMounts).toContainEqual({ name: 'shm', mountPath: '/dev/shm' })
})

it('has pods that the restricted Pod Security Standard admits', async () => {
  const { StatefulSet, Deployment } = await renderChart('image=nightshift')
  const { ScaledJob } = await renderChart(
    'image=nightshift,keda.enabled=true,workers.gpus=1,workers.podSpec.nodeSelector.gpu=a'
  )
  const job = ScaledJob.spec.jobTargetRef
  const coordinator = StatefulSet.spec.template.spec
  coordinator.volumes = [...coordinator.volumes, { name: 'data', persistentVolumeClaim: { claimName: 'data' } }]
  for (const pod of [coordinator, Deployment.spec.template.spec, job.template.spec])
    expect(await dryRun('v1', 'Pod', pod)).toBe('pod/probe')
  expect(await dryRun('batch/v1', 'Job', job)).toBe('job.batch/probe')
  await expect(dryRun('v1', 'Pod', { ...coordinator, securityContext: {} })).rejects.toThrow('PodSecurity')
})
