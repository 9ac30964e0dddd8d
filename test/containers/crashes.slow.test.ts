import { expect, it } from 'vitest'
import { openRig, CONTAINER_SKIP_REASON } from './support/engine.ts'
import { makeImage } from './support/image.ts'
import { NO_PYTHON, pythonLayer } from './support/python.ts'

const LOWERS_LIMITS = `
import ctypes, platform, resource
from ctypes import c_long
libc = ctypes.CDLL(None)
libc.mmap.restype = c_long
setrlimit, prlimit = {'x86_64': (160, 302), 'aarch64': (164, 261)}[platform.machine()]
# a filter that reads half of this address takes it for none
zeros = c_long(libc.mmap(c_long(1 << 36), 4096, 3, 0x32, -1, 0))
assert zeros.value == 1 << 36
resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
for kind in c_long(4), c_long(4 + (1 << 32)):
    libc.syscall(setrlimit, kind, zeros)
    libc.syscall(prlimit, 0, kind, zeros, None)
resource.setrlimit(resource.RLIMIT_NOFILE, (99, 99))
libc.syscall(setrlimit, resource.RLIMIT_MEMLOCK, zeros)
print(*map(resource.getrlimit, (resource.RLIMIT_CORE, resource.RLIMIT_NOFILE, resource.RLIMIT_MEMLOCK)))`

// core_pattern is global to the host, so no test sets a handler.
it.skipIf(CONTAINER_SKIP_REASON !== undefined || NO_PYTHON !== undefined)(
  'an app can change its rlimits except RLIMIT_CORE=1, which disables the host core handler',
  async () => {
    const rig = await openRig()
    try {
      const image = makeImage([pythonLayer()], { gzip: false })
      const { log } = await rig.run(image, '', { entrypoint: 'main.py', bundle: { 'main.py': LOWERS_LIMITS } })
      expect(log).toBe('(1, 1) (99, 99) (0, 0)\n')
    } finally {
      await rig.close()
    }
  }
)
