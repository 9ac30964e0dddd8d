import { expect, it } from 'vitest'
import { openRig, CONTAINER_SKIP_REASON } from './support/engine.ts'
import { makeImage } from './support/image.ts'
import { NO_PYTHON, pythonLayer } from './support/python.ts'

/** Each call has an invalid argument with a known errno. Any other result comes from seccomp. */
const SYSCALL_PROBE = `
import ctypes, errno, json
libc = ctypes.CDLL(None, use_errno=True)
def stopped(call, fault, cases, ask):
    return [case for case in cases if call(*ask(case)) == 0 or ctypes.get_errno() != fault]
def on_no_file(call, cases, ask):
    return stopped(call, errno.EBADF, cases, lambda case: (-1, *ask(case)))
def with_bad_flag(call, cases, ask):
    return stopped(call, errno.EINVAL, cases, lambda case: (ask(case)[0], ask(case)[1] | 0x10000, ask(case)[2], None))
def allowed(call, cases, ask):
    return sorted(set(cases) - set(with_bad_flag(call, cases, ask)))
print(json.dumps({
    'fcntl': on_no_file(libc.fcntl, range(1056), lambda request: (request, 0)),
    'ioctl': on_no_file(libc.ioctl, range(256), lambda kind: (kind * 256 + 1, 0)),
    'options': {
        level: on_no_file(libc.setsockopt, range(128), lambda name: (level, name, None, 0))
        for level in (0, 1, 6, 17, 41, 58, 255, 270)
    },
    'filter': stopped(libc.prctl, errno.EFAULT, [22], lambda option: (option, 2, None, 0, 0)),
    'families': allowed(libc.socket, range(1, 64), lambda family: (family, 1, 0)),
    'pairs': allowed(libc.socketpair, range(1, 64), lambda family: (family, 1, 0)),
    'kinds': [with_bad_flag(libc.socket, range(16), lambda kind: (family, kind, 0)) for family in (1, 2, 10)],
    'protocols': max(allowed(libc.socket, range(300), lambda protocol: (2, 1, protocol)))
}))`

it.skipIf(CONTAINER_SKIP_REASON !== undefined || NO_PYTHON !== undefined)(
  'the seccomp filter, as compiled by the engine, blocks exactly the denied arguments',
  async () => {
    const rig = await openRig()
    try {
      const image = makeImage([pythonLayer()], { gzip: false })
      const { log } = await rig.run(image, '', { entrypoint: 'main.py', bundle: { 'main.py': SYSCALL_PROBE } })
      expect(JSON.parse(log)).toEqual({
        fcntl: [1024, 1040],
        ioctl: [0x58, 0x66, 0x94],
        options: { 0: [], 1: [13, 26, 27, 47, 50, 51, 60, 73], 6: [18, 31], 17: [], 41: [], 58: [], 255: [], 270: [] },
        filter: [22],
        families: [1, 2, 10, 16],
        pairs: [1],
        kinds: [[], [5, 6], [5, 6]],
        protocols: 63
      })
    } finally {
      await rig.close()
    }
  }
)
