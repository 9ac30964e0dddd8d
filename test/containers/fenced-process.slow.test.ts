import { execFileSync, spawn } from 'node:child_process'
import { once } from 'node:events'
import Docker from 'dockerode'
import { expect, it, onTestFinished, vi } from 'vitest'
import { openRig, CONTAINER_SKIP_REASON } from './support/engine.ts'
import { busyboxLayer, makeImage } from './support/image.ts'

it.skipIf(CONTAINER_SKIP_REASON !== undefined)(
  'does not firewall a process that reuses the PID of a task',
  async ({ skip }) => {
    const rig = await openRig({ egress: true })
    onTestFinished(async () => await rig.close())
    skip(rig.executor.features?.egress !== true, 'tasks get no network here')
    // A separate network namespace protects the host if the test fails.
    const other = spawn('unshare', ['--net', 'sh', '-c', 'echo up; read end'])
    onTestFinished(() => void other.kill('SIGKILL'))
    await once(other.stdout, 'data')
    const told = { State: { Pid: other.pid } } as Docker.ContainerInspectInfo
    const spy = vi.spyOn(Docker.Container.prototype, 'inspect').mockResolvedValue(told)
    onTestFinished(() => spy.mockRestore())
    await rig.run(makeImage([await busyboxLayer()]), 'true', { container: { network: 'egress' } })
    expect(spy).toHaveBeenCalled()
    const rules = execFileSync('nsenter', [`--net=/proc/${other.pid}/ns/net`, 'iptables', '-S'], { encoding: 'utf8' })
    expect(rules).not.toContain('DROP')
  }
)
