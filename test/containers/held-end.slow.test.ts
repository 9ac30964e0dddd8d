import { execFileSync, spawnSync } from 'node:child_process'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { describe, expect, it, onTestFinished, vi } from 'vitest'
import { abortable, deadline } from '../../src/util/deadline.ts'
import { folder } from '../support/folder.ts'
import { HAS_ENGINE, openRig, CONTAINER_SKIP_REASON } from './support/engine.ts'
import { busyboxLayer, makeImage, tar } from './support/image.ts'

/**
 * Stalls the exit of PID 1, which needs the lock of every epoll instance watching its output to close it. Threads of a
 * child hold those locks while blocked on a contended mmap lock. With an argument, the app then exits by itself.
 */
const STALL_EXIT_SOURCE = `
#include <pthread.h>
#include <sys/epoll.h>
#include <sys/eventfd.h>
#include <sys/mman.h>
#include <unistd.h>
#define LARGE (4UL << 30)
#define EACH(count) for (long i = 0; i < count; i++)
enum { POLLS = 60, EVENTS = 700, WAITING = 180, LOCKING = 32, PAGES = 16384 };
int polls[POLLS];
char *large, pages[WAITING][PAGES] __attribute__((aligned(4096)));
pthread_barrier_t all;
void *lock(void *_) {
  for (pthread_barrier_wait(&all);;) mprotect(large, LARGE, PROT_NONE), mprotect(large, LARGE, PROT_READ);
}
void *ask(void *number) {
  long i = (long)number;
  for (pthread_barrier_wait(&all);;)
    epoll_wait(polls[i % POLLS], (void *)pages[i], EVENTS, 0), madvise(pages[i], PAGES, MADV_DONTNEED);
}
int main(int words, char **_) {
  int told[2];
  pipe(told);
  if (fork()) {
    if (getpid() > 1) close(2);
    read(told[0], pages, 1), write(1, "held", 4);
    return words > 1 ? 0 : pause();
  }
  setsid(), alarm(60);
  struct epoll_event event = { EPOLLIN };
  EACH(POLLS) epoll_ctl(polls[i] = epoll_create1(0), EPOLL_CTL_ADD, 2, &event);
  close(1), close(2);
  EACH(EVENTS) {
    int ready = eventfd(1, 0);
    EACH(POLLS) epoll_ctl(polls[i], EPOLL_CTL_ADD, ready, &event);
  }
  large = mmap(0, LARGE, PROT_READ, MAP_PRIVATE | MAP_ANONYMOUS | MAP_NORESERVE, -1, 0);
  madvise(large, LARGE, MADV_NOHUGEPAGE);
  EACH(LARGE / 4096) ((volatile char *)large)[i * 4096];
  pthread_t thread;
  pthread_barrier_init(&all, 0, WAITING + LOCKING + 1);
  EACH(WAITING) pthread_create(&thread, 0, ask, (void *)i);
  EACH(LOCKING) pthread_create(&thread, 0, lock, 0);
  pthread_barrier_wait(&all), sleep(1), write(told[1], "", 1), pause();
}`

const canRun =
  CONTAINER_SKIP_REASON === undefined && process.platform === 'linux' && spawnSync('cc', ['--version']).status === 0

async function start(command: string) {
  const cwd = await folder({ 'holds.c': STALL_EXIT_SOURCE })
  execFileSync('cc', ['-w', '-static', '-pthread', '-o', 'holds', 'holds.c'], { cwd })
  const layer = await tar([{ name: 'holds', content: readFileSync(join(cwd, 'holds')) }])
  const rig = await openRig()
  onTestFinished(async () => await rig.close())
  const [ending, onLog] = [new AbortController(), vi.fn()]
  const options = { signal: ending.signal, onLog, limits: { wallMs: 600_000 } }
  const ran = rig.run(makeImage([await busyboxLayer(), layer]), `exec ${command}`, options)
  await vi.waitFor(() => expect(onLog).toHaveBeenCalled(), 60_000)
  return { ending, outcome: async () => (await abortable(ran, deadline(15_000))).outcome }
}

describe.runIf(canRun)('a container that stalls the exit of PID 1', () => {
  it('is killed when its task is cancelled', async () => {
    const { ending, outcome } = await start('/holds')
    ending.abort()
    expect(await outcome()).toMatchObject({ code: 'CANCELLED' })
  })

  // An engine considers it still running, and its limits still apply.
  it.skipIf(HAS_ENGINE)('is killed when its app exits', async () => {
    const { outcome } = await start('/holds briefly')
    expect(await outcome()).toMatchObject({ ok: true })
  })
})
