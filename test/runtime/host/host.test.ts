import { execFileSync } from 'node:child_process'
import { readFileSync, statSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { afterAll, beforeAll, describe, expect, test, vi } from 'vitest'
import { createHostExecutor } from '../../../src/runtime/host/host-executor.ts'
import type { Executor, HostTask } from '../../../src/model/task.ts'
import { deadline } from '../../../src/util/deadline.ts'
import { argumentsWith } from '../../support/arguments.ts'
import { hostTask, inMemory, MIB, run, scratch } from '../support/tasks.ts'

const NO_NEEDS: HostTask = { programs: [], pythonModules: [], network: 'none' }

describe.runIf(process.platform === 'linux').each(['namespaces', 'process'] as const)(
  'host apps under isolation %s',
  isolation => {
    let executor: Executor
    beforeAll(async () => {
      executor = await createHostExecutor({ isolation, slots: 2 })
    })
    afterAll(async () => {
      await executor.close()
    })

    test('pass their self-test, and get input, parameters and a folder for results', async () => {
      await executor.selfTest(deadline(60_000))
      const script =
        'cat "$TASK_DIR/data.bin"; echo " $APP_PARAMS"; cat part.txt; mkdir "$TASK_RESULTS_DIR/a"; pwd >&2\n'
      const { outcome, files, live } = await run(
        executor,
        hostTask(`${script}echo done > "$TASK_RESULTS_DIR/a/b"`, {
          env: { APP_PARAMS: '{"x":1}' },
          bundle: [inMemory('main.sh', `${script}echo done > "$TASK_RESULTS_DIR/a/b"`), inMemory('part.txt', 'part')]
        })
      )
      expect(outcome).toMatchObject({ ok: true, usage: { outputBytes: 5 } })
      expect(outcome.logs.stdout).toBe('hello {"x":1}\npart')
      expect(live).toContain('hello')
      expect([...files]).toEqual([['a/b', Buffer.from('done\n')]])
    })

    test('get variables verbatim, without exposing them in process arguments', async () => {
      const value = `two "lines" of\n${isolation} \\ tiger-8Wq3`
      const shown: string[] = []
      const { outcome } = await run(
        executor,
        hostTask('printf %s "$TOKEN$NOTHING"; exec sleep 0.1\n', { env: { TOKEN: value, NOTHING: '' } }),
        deadline(60_000),
        () => shown.push(...argumentsWith('tiger-8Wq3'))
      )
      expect(outcome.logs.stdout).toBe(value)
      expect(shown).toEqual([])
    })

    const kinds = isolation === 'namespaces' ? ['a text', 'a list'] : ['a text']
    test.each(kinds)('reject NUL injection in a variable given as %s', async kind => {
      const text = 'x\0--bind\0/\0/tmp/everything'
      const env = { TOKEN: kind === 'a text' ? text : ([text] as unknown as string) }
      expect((await run(executor, hostTask('ls /tmp/everything\n', { env }))).outcome).toMatchObject({
        ok: false,
        message: expect.stringMatching(/null byte/) as string
      })
    })

    test('cannot modify the blob behind their input', async () => {
      const stored = join(scratch(), `stored-${isolation}`)
      writeFileSync(stored, 'as it was')
      const input = {
        directory: 'TASK_DIR' as const,
        files: [{ path: 'data.bin', size: 9, content: { hostPath: stored, isStored: true as const } }]
      }
      const script = 'chmod u+w "$TASK_DIR/data.bin"; echo changed > "$TASK_DIR/data.bin"; true\n'
      expect((await run(executor, hostTask(script, { input }))).outcome).toMatchObject({ ok: true })
      expect(readFileSync(stored, 'utf8')).toBe('as it was')
    })

    test('get lazily loaded input', async () => {
      const files = [{ path: 'data.bin', size: 4, content: () => Promise.resolve(Buffer.from('late')) }]
      const { outcome } = await run(
        executor,
        hostTask('cat "$TASK_DIR/data.bin"\n', { input: { directory: 'TASK_DIR', files } })
      )
      expect(outcome.logs.stdout).toBe('late')
    })

    test('leave the permissions of a private input file unchanged', async () => {
      const own = join(scratch(), `own-${isolation}`)
      writeFileSync(own, 'private', { mode: 0o600 })
      const files = [{ path: 'data.bin', size: 7, content: { hostPath: own } }]
      const { outcome } = await run(
        executor,
        hostTask('cat "$TASK_DIR/data.bin"\n', { input: { directory: 'TASK_DIR', files } })
      )
      expect(outcome.logs.stdout).toBe('private')
      expect(statSync(own).mode & 0o777).toBe(0o600)
    })

    test("run the user's own Python, with the modules it has", async () => {
      const { pythonModules } = (await executor.tools?.()) ?? { pythonModules: new Set<string>() }
      expect(pythonModules).toContain('json')
      const script =
        'import json, os, sys\nprint(json.dumps([sys.version_info[0], os.path.basename(os.getcwd()) != ""]))\n'
      const { outcome } = await run(executor, hostTask(script, { entrypoint: 'main.py' }))
      expect(outcome, outcome.logs.stderr).toMatchObject({ ok: true, logs: { stdout: '[3, true]\n' } })
    })

    test('report timeout, memory, output limit and exit code failures', async () => {
      const [late, large, full, failed] = await Promise.all([
        run(executor, hostTask('sleep 60 & sleep 60', { limits: { wallMs: 300 } })),
        run(
          executor,
          hostTask('import time\nx = b"1" * (400 << 20)\ntime.sleep(30)', {
            entrypoint: 'main.py',
            limits: { memoryMiB: 128 }
          })
        ),
        run(
          executor,
          hostTask('for i in 1 2 3 4 5 6 7 8; do head -c 900000 /dev/zero > "$TASK_RESULTS_DIR/$i"; done; sleep 30', {
            limits: { outputBytes: 4 * MIB }
          })
        ),
        run(executor, hostTask('echo no such thing >&2; exit 3'))
      ])
      expect(late.outcome).toMatchObject({ ok: false, code: 'TIMEOUT', failureClass: 'app' })
      expect(large.outcome).toMatchObject({ ok: false, code: 'MEMORY_EXCEEDED', failureClass: 'app' })
      expect(full.outcome).toMatchObject({ ok: false, code: 'OUTPUT_EXCEEDED', failureClass: 'app' })
      expect(failed.outcome).toMatchObject({ ok: false, code: 'EXIT_NONZERO', exitCode: 3 })
      expect(failed.outcome).toMatchObject({ message: 'exited with code 3: no such thing' })
    })

    test('pause and resume with the run gate', async () => {
      let isOpen = true
      const listeners = new Set<() => void>()
      const gate = {
        get isOpen() {
          return isOpen
        },
        onChange: (listener: () => void) => {
          listeners.add(listener)
          return () => listeners.delete(listener)
        }
      }
      const setOpen = (open: boolean): void => {
        isOpen = open
        for (const listener of listeners) listener()
      }
      let printed = ''
      // The app prints until the test ends this process.
      const hold = `sleep 300.${process.pid}`
      const running = executor.run(hostTask(`while :; do echo tick; sleep 0.05; done & ${hold}; kill $!; echo end`), {
        signal: new AbortController().signal,
        gate,
        onLog: (_, text) => {
          printed += text
        },
        collect: async () => undefined
      })
      await vi.waitFor(() => expect(printed).toContain('tick\n'))
      const holdPid = await vi.waitFor(() => Number(execFileSync('pgrep', ['-xf', hold], { encoding: 'utf8' })))
      setOpen(false)
      await vi.waitFor(async () => {
        const before = printed
        await new Promise(resolve => setTimeout(resolve, 300))
        expect(printed).toBe(before)
      })
      const whilePaused = printed
      setOpen(true)
      await vi.waitUntil(() => printed !== whilePaused)
      process.kill(holdPid, 'SIGKILL')
      expect(await running).toMatchObject({ ok: true })
      expect(printed).toContain('end\n')
    })

    test('fail with PROGRAM_MISSING, a node failure, if a tool is absent', async () => {
      const host = { ...NO_NEEDS, programs: ['no-such-program'], pythonModules: ['no_such_module'] }
      const { outcome } = await run(executor, hostTask('true', { host }))
      expect(outcome).toMatchObject({ ok: false, code: 'PROGRAM_MISSING', failureClass: 'node' })
      expect(outcome).toMatchObject({ message: expect.stringContaining('no-such-program') as string })
    })
  }
)
