// Linux's numbers for the system calls that the Perl programs make or observe.

/** On x86-64, and in the table that newer architectures share. */
const NUMBERS = {
  bind: [49, 200],
  close: [3, 57],
  connect: [42, 203],
  creat: [85],
  fcntl: [72, 25],
  flock: [73, 32],
  ftruncate: [77, 46],
  inotify_add_watch: [254, 27],
  inotify_init1: [294, 26],
  lgetxattr: [192, 9],
  link: [86],
  linkat: [265, 37],
  llistxattr: [195, 12],
  lremovexattr: [198, 15],
  lsetxattr: [189, 6],
  mkdir: [83],
  mkdirat: [258, 34],
  mknodat: [259, 33],
  mount: [165, 40],
  open: [2],
  openat: [257, 56],
  openat2: [437, 437],
  prctl: [157, 167],
  prlimit64: [302, 261],
  process_vm_readv: [310, 270],
  rename: [82],
  renameat: [264, 38],
  renameat2: [316, 276],
  rmdir: [84],
  seccomp: [317, 277],
  sendmmsg: [307, 269],
  sendmsg: [46, 211],
  sendto: [44, 206],
  statx: [332, 291],
  symlink: [88],
  symlinkat: [266, 36],
  truncate: [76, 45],
  umount2: [166, 39],
  unlink: [87],
  unlinkat: [263, 35],
  unshare: [272, 97],
  utimensat: [280, 88]
} satisfies Record<string, number[]>

export type SyscallName = keyof typeof NUMBERS

const AUDIT_ARCHES: Partial<Record<string, number>> = {
  x64: 0xc000003e,
  arm64: 0xc00000b7,
  riscv64: 0xc00000f3,
  loong64: 0xc0000102
}

/** How seccomp names this architecture. Undefined where the numbers are not known. */
export const AUDIT_ARCH = process.platform === 'linux' ? AUDIT_ARCHES[process.arch] : undefined

export const SYSCALLS: Partial<Record<SyscallName, number>> = Object.fromEntries(
  Object.entries(AUDIT_ARCH === undefined ? {} : NUMBERS).flatMap(([name, numbers]) => {
    const number = numbers[process.arch === 'x64' ? 0 : 1]
    return number === undefined ? [] : [[name, number]]
  })
)
