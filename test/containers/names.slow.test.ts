import { execFile, spawnSync } from 'node:child_process'
import { promisify } from 'node:util'
import { expect, it, onTestFinished, vi } from 'vitest'
import { openRig, CONTAINER_SKIP_REASON } from './support/engine.ts'
import { busyboxLayer, makeImage } from './support/image.ts'
import { runningContainer } from './support/running.ts'

/** Queries embedded DNS for a local name, repeated the given number of times per packet, until it stops responding. */
const DNS_FLOOD_SOURCE = `
import socket, sys
name, together, most = sys.argv[1].encode(), int(sys.argv[2]), int(sys.argv[3])
question = bytes([0, 1, 1, 0, 0, 1, 0, 0, 0, 0, 0, 0, len(name)]) + name + bytes([0, 0, 1, 0, 1])
UDP_SEGMENT = 103
server = socket.socket(type=socket.SOCK_DGRAM)
server.setsockopt(socket.SOL_UDP, UDP_SEGMENT, len(question))
# Only a flood is expected to end in silence.
server.settimeout(5 if together > 1 else 60)
count = 0
try:
    while count < most:
        server.sendto(question * together, ('127.0.0.11', 53))
        for _ in range(together): count += len(server.recv(512)) > 0
except OSError: pass
print(count)`

it.skipIf(CONTAINER_SKIP_REASON !== undefined || spawnSync('python3', ['-V']).status !== 0)(
  'a task cannot bypass the DNS rate limit with UDP segmentation offload',
  async ({ skip }) => {
    const rig = await openRig({ egress: true })
    onTestFinished(async () => await rig.close())
    if (rig.executor.features?.egress !== true) skip('tasks get no network here')
    const onLog = vi.fn()
    const options = { container: { network: 'egress' }, limits: { wallMs: 90_000 }, onLog } as const
    void rig.run(makeImage([await busyboxLayer()]), 'echo up; sleep 90', options)
    await vi.waitFor(() => expect(onLog).toHaveBeenCalled(), 60_000)
    const { State, Id } = await runningContainer(await rig.engine(), { network: ['nightshift-egress'] })
    const inside = async (...words: string[]): Promise<string> =>
      (await promisify(execFile)('nsenter', [`--net=/proc/${State.Pid}/ns/net`, ...words])).stdout
    await vi.waitFor(async () => expect(await inside('iptables', '-S', 'INPUT')).toContain('hashlimit'))
    // Query the container ID, as the engine forwards queries for generated names to the host's DNS servers.
    const answers = async (together: number, max: number): Promise<number> =>
      Number(await inside('python3', '-c', DNS_FLOOD_SOURCE, Id.slice(0, 12), String(together), String(max)))
    expect(await answers(1, 500)).toBe(500)
    expect(await answers(64, 20_000)).toBeLessThan(20_000)
  }
)
