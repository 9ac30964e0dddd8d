import { execFileSync, spawnSync } from 'node:child_process'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { describe, expect, it, onTestFinished, vi } from 'vitest'
import { LABEL, removeContainer } from '../../src/runtime/containers/engine.ts'
import * as processes from '../../src/runtime/processes.ts'
import { deadline } from '../../src/util/deadline.ts'
import { folder } from '../support/folder.ts'
import { HAS_ENGINE, openRig, SOCKET, CONTAINER_SKIP_REASON } from './support/engine.ts'
import { busyboxLayer, makeImage, tar } from './support/image.ts'
import { runningContainer } from './support/running.ts'

/** Starts a thread and exits the main one. If there is an init process, injects that code into it. */
const ZOMBIE_LEADER_SOURCE = `
#include <fcntl.h>
#include <signal.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>
extern char code[], after[];
asm("code: mov $56, %eax; mov $0x10900, %edi; xor %esi, %esi; syscall; test %eax, %eax; jz 1f;"
    "mov $60, %eax; syscall; 1: mov $34, %eax; syscall; jmp 1b; after:");
int main() {
  char call[256] = "";
  if (getpid() == 1) write(1, "done", 4), ((void (*)())code)();
  int calls = open("/proc/1/syscall", O_RDONLY), memory = open("/proc/1/mem", O_RDWR), size;
  // until it waits for a signal
  while ((size = pread(calls, call, 255, 0)) > 0 && strncmp(call, "128 ", 4) && strncmp(call, "0 ", 2));
  if (size > 0) call[size] = 0, size = pwrite(memory, code, after - code, strtoul(strrchr(call, ' '), 0, 16));
  kill(1, SIGCHLD);
  write(1, size > 0 ? "done" : "shut", 4);
  pause();
}`

const canRun =
  CONTAINER_SKIP_REASON === undefined &&
  HAS_ENGINE &&
  `${process.platform} ${process.arch}` === 'linux x64' &&
  spawnSync('cc', ['--version']).status === 0

async function start(skip: (why: string) => never) {
  const cwd = await folder({ 'stays.c': ZOMBIE_LEADER_SOURCE })
  execFileSync('cc', ['-w', '-static', '-o', 'stays', 'stays.c'], { cwd })
  const layer = await tar([{ name: 'stays', content: readFileSync(join(cwd, 'stays')) }])
  const rig = await openRig()
  onTestFinished(async () => await rig.close())
  const [ending, onLog] = [new AbortController(), vi.fn()]
  const options = { signal: ending.signal, onLog, limits: { wallMs: 600_000 } }
  const ran = rig.run(makeImage([await busyboxLayer(), layer]), 'exec /stays', options)
  await vi.waitFor(() => expect(onLog).toHaveBeenCalled(), 60_000)
  if (onLog.mock.lastCall?.[1] !== 'done') skip('this kernel keeps apps from their init process')
  const engine = await rig.engine()
  const { Id, State } = await runningContainer(engine, { label: [LABEL.task] })
  const mark = processes.processMark(State.Pid) ?? ''
  const isThere = (): boolean => processes.processMark(State.Pid) === mark
  onTestFinished(() => {
    if (isThere()) process.kill(State.Pid, 'SIGKILL')
  })
  await vi.waitUntil(() => !processes.isAlive(mark))
  expect(isThere()).toBe(true)
  const end = async (): Promise<void> => {
    ending.abort()
    await ran
  }
  return { engine, id: Id, isThere, end }
}

describe.runIf(canRun)('a container whose PID 1 has a zombie main thread', () => {
  it('is killed with its task', async ({ skip }) => {
    const { end, isThere } = await start(skip)
    await end()
    expect(isThere()).toBe(false)
  })

  it('is killed by orphan cleanup', async ({ skip }) => {
    const { engine, id, isThere } = await start(skip)
    await removeContainer(engine, id, deadline(60_000))
    expect(isThere()).toBe(false)
  })

  it('is killed when its node exits', async ({ skip }) => {
    const { isThere } = await start(skip)
    const script = `const { guardContainers } = await import('./src/runtime/containers/engine.ts')
      guardContainers(...${JSON.stringify([SOCKET, processes.processMark()])})`
    execFileSync(process.execPath, ['--input-type=module', '-e', script])
    await vi.waitUntil(() => !isThere())
  })

  it.runIf(SOCKET?.includes('podman') === false)('is killed by a remote Docker engine', async ({ skip }) => {
    const { end, isThere } = await start(skip)
    const spy = vi.spyOn(processes, 'signalProcess').mockReturnValue(false)
    onTestFinished(() => spy.mockRestore())
    await end()
    expect(isThere()).toBe(false)
  })
})

const PID_NAMESPACE_FLAGS = ['--pid', '--fork', '--mount-proc']

describe.runIf(canRun && spawnSync('unshare', [...PID_NAMESPACE_FLAGS, 'true']).status === 0)(
  'untrusted containers',
  () => {
    const script = `const rig = await (await import('./test/containers/support/engine.ts')).openRig()
    console.log(rig.executor.exposure?.text ?? 'taken')
    await rig.close()`
    const refusal = SOCKET?.includes('podman') === true ? 'could outlive its task' : 'taken'

    it.each([
      ['run where the node can kill them', ['env'], 'taken'],
      ['run in no Podman whose processes it cannot see', ['unshare', ...PID_NAMESPACE_FLAGS], refusal],
      ['run in none whose processes it may not kill', ['setpriv', '--bounding-set=-kill', '--inh-caps=-kill'], refusal]
    ])('%s', (_, [file = '', ...args], expected) => {
      const node = [process.execPath, '--input-type=module', '-e', script]
      expect(execFileSync(file, [...args, ...node], { encoding: 'utf8' })).toContain(expected)
    })
  }
)
