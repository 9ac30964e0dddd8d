import { RUNNER_SYSCALLS } from './runner-syscalls.ts'

type SystemCall = readonly [name: string, x64: number, arm64: number]

/**
 * Denied for PID 1, bubblewrap's init, whose exit kills the sandbox. An app that patched its memory could outlive its
 * task or node.
 */
const PROCESS_VM_WRITEV: SystemCall = ['process_vm_writev', 311, 271]
const INIT_PID = 1

const SOCKET: SystemCall = ['socket', 41, 198]
const SETSOCKOPT: SystemCall = ['setsockopt', 54, 208]
const MEMFD_CREATE: SystemCall = ['memfd_create', 319, 279]
const CLONE: SystemCall = ['clone', 56, 220]
const MMAP: SystemCall = ['mmap', 9, 222]
const FCNTL: SystemCall = ['fcntl', 72, 25]
const IOCTL: SystemCall = ['ioctl', 16, 29]

/** Syscalls that control other processes or reach vulnerability-prone parts of the kernel. No app needs them. */
const FORBIDDEN: readonly SystemCall[] = [
  ['acct', 163, 89],
  ['add_key', 248, 217],
  ['adjtimex', 159, 171],
  ['bpf', 321, 280],
  ['chroot', 161, 51],
  ['clock_adjtime', 305, 266],
  ['clock_settime', 227, 112],
  ['delete_module', 176, 106],
  ['fanotify_init', 300, 262],
  ['finit_module', 313, 273],
  ['fsconfig', 431, 431],
  ['fsmount', 432, 432],
  ['fsopen', 430, 430],
  ['fspick', 433, 433],
  ['init_module', 175, 105],
  ['io_uring_enter', 426, 426],
  ['io_uring_register', 427, 427],
  ['io_uring_setup', 425, 425],
  ['kcmp', 312, 272],
  ['kexec_file_load', 320, 294],
  ['kexec_load', 246, 104],
  ['keyctl', 250, 219],
  ['lookup_dcookie', 212, 18],
  ['mount', 165, 40],
  ['mount_setattr', 442, 442],
  ['move_mount', 429, 429],
  ['name_to_handle_at', 303, 264],
  ['open_by_handle_at', 304, 265],
  ['open_tree', 428, 428],
  ['perf_event_open', 298, 241],
  ['personality', 135, 92],
  ['pidfd_getfd', 438, 438],
  ['pivot_root', 155, 41],
  ['ptrace', 101, 117],
  ['quotactl', 179, 60],
  ['quotactl_fd', 443, 443],
  ['reboot', 169, 142],
  ['request_key', 249, 218],
  ['setdomainname', 171, 162],
  ['sethostname', 170, 161],
  ['setns', 308, 268],
  ['settimeofday', 164, 170],
  ['swapoff', 168, 225],
  ['swapon', 167, 224],
  ['syslog', 103, 116],
  ['umount2', 166, 39],
  ['unshare', 272, 97],
  ['userfaultfd', 323, 282],
  ['vhangup', 153, 58]
]

/** I/O port access, which exists only on x64. */
const FORBIDDEN_X64 = { ioperm: 173, iopl: 172 } as const

export const FORBIDDEN_NAMES: readonly string[] = [...FORBIDDEN.map(([name]) => name), ...Object.keys(FORBIDDEN_X64)]

/** Can fill a disk instantly despite RLIMIT_FSIZE, faster than polling can react. Programs fall back to writing. */
const FALLOCATE: SystemCall = ['fallocate', 285, 47]

/**
 * These hold a pipe's lock while blocked, stalling its other end. An app could thus keep Docker from reporting its
 * start and run unsupervised. They also pin file pages in the pipe, and image pages are charged to the node. Programs
 * fall back to read and write.
 */
const SPLICE_CALLS: readonly SystemCall[] = [
  ['sendfile', 40, 71],
  ['splice', 275, 76],
  ['vmsplice', 278, 75]
]

/**
 * These pin file pages, which for an image are charged to others, and rootless Podman may silently drop
 * RLIMIT_MEMLOCK. They fake success, because some libraries abort otherwise.
 */
const MLOCK_CALLS: readonly SystemCall[] = [
  ['mlock', 149, 228],
  ['mlock2', 325, 284],
  ['mlockall', 151, 230]
]
const MAP_LOCKED = 0x2000

/**
 * These consume global resources that no cgroup accounts for: AIO contexts, which some databases need to start, and
 * secret memory, which blocks hibernation. They return ENOSYS.
 */
const GLOBAL_RESOURCE_CALLS: readonly SystemCall[] = [
  ['io_setup', 206, 0],
  ['memfd_secret', 447, 447]
]
/** Huge pages are reserved for VMs and databases. Programs fall back to normal pages. */
const [MAP_HUGETLB, MFD_HUGETLB] = [0x40000, 4]

/**
 * Apps cannot install BPF filters. JIT memory is global, and exhausting it blocks new sandboxes and SSH logins. A
 * seccomp filter could also flood the system log, or use a listener to allow what `seccompProfile` denies by default.
 */
const SET_SECCOMP = 22
/** Socket filter options 26 and 51. Their neighbours 27 and 50 are useless without them, and masks save rules. */
const FILTER_OPTIONS = [26, 50].map(name => is(2, name, 0xffffffff - 1))

/**
 * Priority inversion: a deprioritized thread can starve for minutes while holding a file system's journal, blocking
 * all writers. These fake success too.
 */
const PRIORITY_CALLS: readonly SystemCall[] = [
  ['ioprio_set', 251, 30],
  ['sched_setattr', 314, 274],
  ['sched_setscheduler', 144, 119],
  ['setpriority', 141, 140]
]

/** Apps cannot change `CORE_LIMIT_BYTES`. Fakes success, because programs that handle secrets abort otherwise. */
const RLIMIT_CORE = 4

/**
 * File system `ioctl` types. Some allocate like `fallocate`, and Btrfs's would let an app copy anything on the same
 * disk into its directory.
 */
const FILE_SYSTEM_REQUESTS = { xfs: 0x5800, ext: 0x6600, btrfs: 0x9400 } as const
const REQUEST_KIND = 0xff00

/**
 * `fcntl` commands. A file lease blocks other openers for up to 45 s, and the file's owner can take one even with
 * read-only access, as apps have to their input and image. Delegations (Linux 6.19) also block link and unlink.
 */
const LEASES = { lease: 1024, delegation: 1040 } as const

/**
 * Socket options, as level and number, that keep a closed socket and its buffers alive indefinitely. Lingering also
 * stalls the kernel's global queue for closing in-flight descriptors. They fake success, because some libraries abort
 * otherwise.
 */
const LINGERING_OPTIONS = { tcpUserTimeout: [6, 18], pacingRate: [1, 47], linger: [1, 13] } as const
/**
 * Reported as unsupported, because programs would rely on a faked success. Closing a kTLS socket can block, zero-copy
 * sends pin memory, and reservations drain the host's TCP memory.
 */
const UNSUPPORTED_OPTIONS = { upperLayer: [6, 31], noCopy: [1, 60], reserve: [1, 73] } as const

/**
 * Allowed: AF_UNIX (1), AF_NETLINK (16), and TCP, UDP and ICMP over AF_INET (2) and AF_INET6 (10). Some other
 * families, such as vsock, ignore network namespaces. Closed SCTP sockets can keep each other alive, and closing a
 * TIPC socket blocks.
 */
const [AF_UNIX, LAST_FAMILY] = [1, 16]
const INTERNET = is(0, 2, 0xffffffff - 8)
/** The remaining families below 16, as a value and wildcard bits, to minimize the number of rules. */
const OTHER_FAMILIES = [
  [0, 4 | 8],
  [3, 4 | 8],
  [4, 1 | 2 | 8],
  [8, 1 | 4]
] as const
/** ICMPv6 is 58. No other protocol is available up to 63, and one masked rule covers that range. */
const LAST_PROTOCOL = 63
/** Socket types that select these protocols implicitly. */
const OTHER_KINDS = { sctp: 5, dccp: 6 } as const
const SOCKET_KIND = 0xf

interface Architecture {
  /** AUDIT_ARCH value */
  readonly audit: number
  /** index of its syscall number in a `SystemCall` */
  readonly place: 1 | 2
  readonly forbidden: readonly number[]
}

const ARCHITECTURES: Readonly<Partial<Record<NodeJS.Architecture, Architecture>>> = {
  x64: {
    audit: 0xc000003e,
    place: 1,
    forbidden: [...FORBIDDEN.map(([, x64]) => x64), ...Object.values(FORBIDDEN_X64)]
  },
  arm64: { audit: 0xc00000b7, place: 2, forbidden: FORBIDDEN.map(([, , arm64]) => arm64) }
}

const CLONE3 = 435
const CLONE_NEWUSER = 0x10000000

/** Classic BPF opcodes. */
const LOAD = 0x20
const AND = 0x54
const IF_EQUAL = 0x15
const IF_ABOVE = 0x25
const IF_AT_LEAST = 0x35
const RETURN = 0x06
/** Offsets in `struct seccomp_data`. */
const NUMBER = 0
const ARCHITECTURE = 4
const FIRST_ARGUMENT = 16
const ARGUMENT_BYTES = 8

const ALLOW = 0x7fff0000
const KILL = 0x80000000
const ERROR = 0x00050000
const NO_ERROR = 0
export const EPERM = 1
const EINVAL = 22
const ENOSYS = 38
const ENOPROTOOPT = 92
const EOPNOTSUPP = 95

/** Syscalls from this number up postdate these lists and return ENOSYS. For engines, see `seccompProfile`. */
const FIRST_UNKNOWN_SYSCALL = 463

/** A test on one argument: masked equality, greater than, or pointer nullness. */
export type Condition = { readonly at: number } & (
  | { readonly bits: number; readonly are: number }
  | { readonly above: number }
  | { readonly isGiven: boolean }
)

/** If all conditions hold, the syscall is skipped and returns this errno. */
export type DenyRule = readonly [call: SystemCall, errno: number, ...when: Condition[]]

/** Compares the low 32 bits. The kernel ignores the rest of most arguments, so a 64-bit test could be bypassed. */
export function is(at: number, are: number, bits = 0xffffffff): Condition {
  return { at, bits, are }
}

function refuseOptions(options: Readonly<Record<string, readonly [number, number]>>, errno: number): DenyRule[] {
  return Object.values(options).map(([level, name]) => [SETSOCKOPT, errno, is(1, level), is(2, name)])
}

function refuseSockets(): DenyRule[] {
  return [
    [SOCKET, EPERM, { at: 0, above: LAST_FAMILY }],
    ...OTHER_FAMILIES.map(([are, free]): DenyRule => [SOCKET, EPERM, is(0, are, 0xffffffff - free)]),
    [SOCKET, EPERM, { at: 2, above: LAST_PROTOCOL }],
    ...Object.values(OTHER_KINDS).map((kind): DenyRule => [SOCKET, EPERM, INTERNET, is(1, kind, SOCKET_KIND)]),
    // AF_UNIX only
    [['socketpair', 53, 199], EPERM, { at: 0, above: AF_UNIX }]
  ]
}

const COMMON_DENY_RULES: readonly DenyRule[] = [
  ...SPLICE_CALLS.map((call): DenyRule => [call, EINVAL]),
  ...[...MLOCK_CALLS, ...PRIORITY_CALLS].map((call): DenyRule => [call, NO_ERROR]),
  ...GLOBAL_RESOURCE_CALLS.map((call): DenyRule => [call, ENOSYS]),
  ...[MAP_LOCKED, MAP_HUGETLB].map((flag): DenyRule => [MMAP, EPERM, is(3, flag, flag)]),
  [MEMFD_CREATE, EINVAL, is(1, MFD_HUGETLB, MFD_HUGETLB)],
  ...Object.values(LEASES).map((request): DenyRule => [FCNTL, EPERM, is(1, request)]),
  ...Object.values(FILE_SYSTEM_REQUESTS).map((kind): DenyRule => [IOCTL, EOPNOTSUPP, is(1, kind, REQUEST_KIND)]),
  [['setrlimit', 160, 164], NO_ERROR, is(0, RLIMIT_CORE)],
  [['prlimit64', 302, 261], NO_ERROR, is(1, RLIMIT_CORE), { at: 2, isGiven: true }],
  [['seccomp', 317, 277], ENOSYS],
  [['prctl', 157, 167], EINVAL, is(0, SET_SECCOMP)],
  [CLONE, EPERM, is(0, CLONE_NEWUSER, CLONE_NEWUSER)],
  ...refuseSockets(),
  ...refuseOptions(LINGERING_OPTIONS, NO_ERROR),
  ...refuseOptions(UNSUPPORTED_OPTIONS, ENOPROTOOPT),
  ...FILTER_OPTIONS.map((pair): DenyRule => [SETSOCKOPT, ENOPROTOOPT, is(1, 1), pair])
]

/**
 * Applied to every sandbox, with or without an engine. NCCL sizes its shared memory with `fallocate` and has no
 * fallback, so a task with GPUs may use mode 0, which RLIMIT_FSIZE bounds.
 */
export function denyRules(hasGpus: boolean): readonly DenyRule[] {
  return [hasGpus ? [FALLOCATE, EOPNOTSUPP, { at: 1, above: 0 }] : [FALLOCATE, EOPNOTSUPP], ...COMMON_DENY_RULES]
}

const [CLONE_FILES, CLONE_THREAD] = [0x400, 0x10000]
const MAP_SHARED_ANONYMOUS = 0x21
const HUGE_ADVICE = { hugePage: 14, collapse: 25 } as const
const [F_DUPFD, F_SETFL] = [0, 4]
/** `ioctl` types that work on any socket. */
const NETWORK_REQUESTS = { devices: 0x8900, wireless: 0x8b00 } as const

const RUNNER_DENY_RULES: readonly DenyRule[] = [
  // a runner must stay one measurable process with one descriptor table
  ...[CLONE_THREAD, CLONE_FILES].map((flag): DenyRule => [CLONE, EPERM, is(0, 0, flag)]),
  // shared anonymous memory persists invisibly after the process drops its pages
  [MMAP, EPERM, is(3, MAP_SHARED_ANONYMOUS, MAP_SHARED_ANONYMOUS)],
  // so does a partly unmapped huge page, until there is memory pressure
  ...Object.values(HUGE_ADVICE).map((advice): DenyRule => [['madvise', 28, 233], EINVAL, is(2, advice)]),
  [FCNTL, EINVAL, is(1, F_DUPFD)],
  [FCNTL, EINVAL, { at: 1, above: F_SETFL }],
  // its stdio pipes are host sockets, which would leak the machine's addresses
  ...Object.values(NETWORK_REQUESTS).map((kind): DenyRule => [IOCTL, EPERM, is(1, kind, REQUEST_KIND)])
]

const PROGRAM_DENY_RULES: readonly DenyRule[] = [[PROCESS_VM_WRITEV, EPERM, is(0, INIT_PID)]]

const RULES_BY_USE = {
  runner: RUNNER_DENY_RULES,
  program: PROGRAM_DENY_RULES,
  'offline-program': [...PROGRAM_DENY_RULES, [SOCKET, EPERM, { at: 0, above: AF_UNIX }]]
} as const satisfies Readonly<Record<string, readonly DenyRule[]>>

/**
 * Compiles a seccomp BPF filter; undefined on unsupported architectures. `program` is for host and container apps,
 * `runner` for Python and WebAssembly. A filter cannot inspect `clone3`'s flags, so it returns ENOSYS and callers fall
 * back to `clone`, where CLONE_NEWUSER is denied.
 */
export function seccompFilter(use: keyof typeof RULES_BY_USE, hasGpus = false): Buffer | undefined {
  const known = ARCHITECTURES[process.arch]
  if (known === undefined) return undefined
  const returnIf = (code: number, value: number, action: number): Instruction[] => [
    [code, 0, 1, value],
    [RETURN, 0, 0, action]
  ]
  const listed = use === 'runner' ? RUNNER_SYSCALLS.flatMap(call => call[known.place] ?? []) : []
  return encode([
    [LOAD, 0, 0, ARCHITECTURE],
    [IF_EQUAL, 1, 0, known.audit],
    [RETURN, 0, 0, KILL],
    [LOAD, 0, 0, NUMBER],
    ...returnIf(IF_AT_LEAST, FIRST_UNKNOWN_SYSCALL, ERROR | ENOSYS),
    ...returnIf(IF_EQUAL, CLONE3, ERROR | ENOSYS),
    ...known.forbidden.flatMap(number => returnIf(IF_EQUAL, number, ERROR | EPERM)),
    ...[...denyRules(hasGpus), ...RULES_BY_USE[use]].flatMap(refusal => instructionsOf(refusal, known)),
    [LOAD, 0, 0, NUMBER],
    ...listed.flatMap(number => returnIf(IF_EQUAL, number, ALLOW)),
    [RETURN, 0, 0, use === 'runner' ? ERROR | ENOSYS : ALLOW]
  ])
}

function instructionsOf([call, errno, ...when]: DenyRule, { place }: Architecture): Instruction[] {
  let rest: Instruction[] = [[RETURN, 0, 0, ERROR | errno]]
  for (const condition of when) rest = [...testOf(condition, rest.length), ...rest]
  return [[LOAD, 0, 0, NUMBER], [IF_EQUAL, 0, rest.length, call[place]], ...rest]
}

/** @param skip number of following instructions to skip if the condition is false */
function testOf(condition: Condition, skip: number): Instruction[] {
  const load = (half: 0 | 1): Instruction => [LOAD, 0, 0, FIRST_ARGUMENT + (condition.at + half / 2) * ARGUMENT_BYTES]
  if ('above' in condition) return [load(0), [IF_ABOVE, 0, skip, condition.above]]
  if ('bits' in condition) return [load(0), [AND, 0, 0, condition.bits], [IF_EQUAL, 0, skip, condition.are]]
  const [ifGiven, ifNone] = condition.isGiven ? [0, skip] : [skip, 0]
  // a pointer uses all 64 bits
  return [load(0), [IF_ABOVE, 2 + ifGiven, 0, 0], load(1), [IF_ABOVE, ifGiven, ifNone, 0]]
}

/** `ifTrue` and `ifFalse` are relative jump offsets. */
type Instruction = readonly [code: number, ifTrue: number, ifFalse: number, value: number]

function encode(program: readonly Instruction[]): Buffer {
  const bytes = Buffer.alloc(program.length * 8)
  for (const [index, [code, ifTrue, ifFalse, value]] of program.entries()) {
    const at = index * 8
    bytes.writeUInt16LE(code, at)
    bytes.writeUInt8(ifTrue, at + 2)
    bytes.writeUInt8(ifFalse, at + 3)
    bytes.writeUInt32LE(value, at + 4)
  }
  return bytes
}
