import { spawnSync } from 'node:child_process'

/** As "setfacl -m u:65534:rwx", which few machines have: owner, that user, group, mask and others. */
const ADD_WRITER = `import os, struct, sys
rights = [(1, 7, -1), (2, 7, 65534), (4, 5, -1), (16, 7, -1), (32, 5, -1)]
entries = b''.join(struct.pack('<HHi', *entry) for entry in rights)
os.setxattr(sys.argv[1], 'system.posix_acl_access', struct.pack('<I', 2) + entries)`

/** False where the disk knows no access lists. */
export function addWriter(dir: string): boolean {
  return spawnSync('python3', ['-c', ADD_WRITER, dir]).status === 0
}
