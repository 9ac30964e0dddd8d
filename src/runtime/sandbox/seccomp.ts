import { RUNNER_CALLS } from './runner-calls.ts'

type SystemCall = readonly [name: string, x64: number, arm64: number]

/**
 * No program may call it for the first process of its sandbox. That one is bubblewrap's and takes all others with it
 * when the task or the node ends: an app that wrote to its memory could have it stay.
 */
const WRITE_MEMORY: SystemCall = ['process_vm_writev', 311, 271]
const FIRST_PROCESS = 1

const SOCKET: SystemCall = ['socket', 41, 198]
const SET_OPTION: SystemCall = ['setsockopt', 54, 208]
const MEMORY_FILE: SystemCall = ['memfd_create', 319, 279]
const CLONE: SystemCall = ['clone', 56, 220]
const MAP: SystemCall = ['mmap', 9, 222]
const FCNTL: SystemCall = ['fcntl', 72, 25]
const IOCTL: SystemCall = ['ioctl', 16, 29]

/** They control other processes, or lead to parts of the kernel in which most holes were found. No app needs them. */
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

/** Only x64 has these; there they lead to ports of devices. */
const FORBIDDEN_X64 = { ioperm: 173, iopl: 172 } as const

export const FORBIDDEN_NAMES: readonly string[] = [...FORBIDDEN.map(([name]) => name), ...Object.keys(FORBIDDEN_X64)]

/**
 * It takes all room of a disk in an instant, whatever size a file may have, so no watch could end the app in time.
 * Programs write instead where a file system has no such call.
 */
const FALLOCATE: SystemCall = ['fallocate', 285, 47]

/**
 * While they wait for data they keep a pipe locked, and all who use its other end wait too. With its output an app
 * could so keep Docker from telling that it has started, and run without any watch. Programs read and write instead.
 * A pipe also holds the pages of files that they put into it in memory, and those of an image count for its node.
 */
const LOCKING: readonly SystemCall[] = [
  ['sendfile', 40, 71],
  ['splice', 275, 76],
  ['vmsplice', 278, 75]
]

/**
 * They hold files in memory, and those of an image count for others. A rootless Podman may drop the limit for that
 * without a word. They are said to be done, as some libraries give up without them.
 */
const HOLDING: readonly SystemCall[] = [
  ['mlock', 149, 228],
  ['mlock2', 325, 284],
  ['mlockall', 151, 230]
]
const MAP_LOCKED = 0x2000

/**
 * They take what the machine has once for all programs, and no control group counts: the table for asynchronous reads,
 * without which some databases do not start, and secret memory, with which it cannot hibernate. They count as missing.
 */
const OF_THE_MACHINE: readonly SystemCall[] = [
  ['io_setup', 206, 0],
  ['memfd_secret', 447, 447]
]
/** Huge pages are set aside for virtual machines and databases. Programs do without where there are none. */
const [MAP_HUGETLB, MFD_HUGETLB] = [0x40000, 4]

/**
 * An app has no filters of its own, as on a kernel without them. The machine has one room for the code of all filters,
 * and where that is full no sandbox starts, nor a login by SSH. One for system calls can also write each call to the
 * machine's log, and by a listener let all pass that count as missing in `seccompProfile`.
 */
const SET_SECCOMP = 22
/** Those of sockets are 26 and 51. The option beside each is of no use without them, and pairs take fewer rules. */
const FILTER_OPTIONS = [26, 50].map(name => is(2, name, 0xffffffff - 1))

/**
 * A thread that steps back behind the others of its app may not run for minutes, while it has the journal of a disk
 * open: all who write there wait for it. They are said to be done too.
 */
const STEPPING_BACK: readonly SystemCall[] = [
  ['ioprio_set', 251, 30],
  ['sched_setattr', 314, 274],
  ['sched_setscheduler', 144, 119],
  ['setpriority', 141, 140]
]

/** An app keeps its `DUMP_BYTES`. The limit is said to be set, as programs with secrets give up otherwise. */
const RLIMIT_CORE = 4

/**
 * Kinds of `ioctl` that file systems answer. Some take room as `fallocate` does, and with those of Btrfs an app could
 * copy everything into its folder that is on the same disk.
 */
const FILE_SYSTEM_REQUESTS = { xfs: 0x5800, ext: 0x6600, btrfs: 0x9400 } as const
const REQUEST_KIND = 0xff00

/**
 * Requests of `fcntl`. While an app has a lease on a file, each program that opens it waits for up to 45 seconds. The
 * kernel gives one to programs of the file's owner, even where they may only read, as apps may their input and image.
 * Since Linux 6.19 a delegation does the same, also to those who link or remove the file.
 */
const LEASES = { lease: 1024, delegation: 1040 } as const

/**
 * Options of sockets, by level and number. With these the kernel keeps a closed socket and all that waits in it for as
 * long as an app likes. One that lingers keeps more: the kernel closes what is left in sockets in one line for the
 * whole machine. They are said to be set, as some libraries give up without them.
 */
const LASTING_OPTIONS = { tcpUserTimeout: [6, 18], pacingRate: [1, 47], linger: [1, 13] } as const
/**
 * Programs would rely on these, so they count as missing. The closing of a socket with the kernel's TLS can wait, and
 * what is sent without a copy stays in memory as if it were locked. What is reserved the TCP of the machine lacks.
 */
const MISSING_OPTIONS = { upperLayer: [6, 31], noCopy: [1, 60], reserve: [1, 73] } as const

/**
 * Apps have local sockets (1), netlink (16), and of the internet (2 and 10) TCP, UDP and ICMP. No network namespace
 * holds some of the other families, such as that to the machine around a virtual one. Closed sockets of SCTP can keep
 * each other, and the closing of those of TIPC waits.
 */
const [LOCAL, LAST_FAMILY] = [1, 16]
const INTERNET = is(0, 2, 0xffffffff - 8)
/** All others below the last, each as a number and bits that may be added to it: engines pay for each rule. */
const OTHER_FAMILIES = [
  [0, 4 | 8],
  [3, 4 | 8],
  [4, 1 | 2 | 8],
  [8, 1 | 4]
] as const
/** That of ICMP is 58. Up to this one there is no other, and one rule of an engine can name them all. */
const LAST_PROTOCOL = 63
/** Kinds of sockets by which these protocols are had without their number. */
const OTHER_KINDS = { sctp: 5, dccp: 6 } as const
const SOCKET_KIND = 0xf

interface Architecture {
  /** the kernel's number for it */
  readonly audit: number
  /** where a `SystemCall` has its number */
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

/** Instructions of classic BPF. */
const LOAD = 0x20
const AND = 0x54
const IF_EQUAL = 0x15
const IF_ABOVE = 0x25
const IF_AT_LEAST = 0x35
const RETURN = 0x06
/** Offsets in what the kernel shows of a system call. */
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

/** Calls that are newer than these lists count as missing; see `seccompProfile` for engines. */
const NEWEST = 463

/** Of an argument, by its place: these of its bits have a value, it is above one, or it is an address or none. */
export type Condition = { readonly at: number } & (
  | { readonly bits: number; readonly are: number }
  | { readonly above: number }
  | { readonly isGiven: boolean }
)

/** A call is not made, and gets this answer, where all conditions hold. */
type Refusal = readonly [call: SystemCall, errno: number, ...when: Condition[]]

/** The kernel reads half of most arguments. A filter that compares all of one would let any other half pass. */
export function is(at: number, are: number, bits = 0xffffffff): Condition {
  return { at, bits, are }
}

function refuseOptions(options: Readonly<Record<string, readonly [number, number]>>, errno: number): Refusal[] {
  return Object.values(options).map(([level, name]) => [SET_OPTION, errno, is(1, level), is(2, name)])
}

function refuseSockets(): Refusal[] {
  return [
    [SOCKET, EPERM, { at: 0, above: LAST_FAMILY }],
    ...OTHER_FAMILIES.map(([are, free]): Refusal => [SOCKET, EPERM, is(0, are, 0xffffffff - free)]),
    [SOCKET, EPERM, { at: 2, above: LAST_PROTOCOL }],
    ...Object.values(OTHER_KINDS).map((kind): Refusal => [SOCKET, EPERM, INTERNET, is(1, kind, SOCKET_KIND)]),
    // only local ones come in pairs
    [['socketpair', 53, 199], EPERM, { at: 0, above: LOCAL }]
  ]
}

/** For all sandboxes, whatever starts them. */
export const REFUSALS: readonly Refusal[] = [
  [FALLOCATE, EOPNOTSUPP],
  ...LOCKING.map((call): Refusal => [call, EINVAL]),
  ...[...HOLDING, ...STEPPING_BACK].map((call): Refusal => [call, NO_ERROR]),
  ...OF_THE_MACHINE.map((call): Refusal => [call, ENOSYS]),
  ...[MAP_LOCKED, MAP_HUGETLB].map((flag): Refusal => [MAP, EPERM, is(3, flag, flag)]),
  [MEMORY_FILE, EINVAL, is(1, MFD_HUGETLB, MFD_HUGETLB)],
  ...Object.values(LEASES).map((request): Refusal => [FCNTL, EPERM, is(1, request)]),
  ...Object.values(FILE_SYSTEM_REQUESTS).map((kind): Refusal => [IOCTL, EOPNOTSUPP, is(1, kind, REQUEST_KIND)]),
  [['setrlimit', 160, 164], NO_ERROR, is(0, RLIMIT_CORE)],
  [['prlimit64', 302, 261], NO_ERROR, is(1, RLIMIT_CORE), { at: 2, isGiven: true }],
  [['seccomp', 317, 277], ENOSYS],
  [['prctl', 157, 167], EINVAL, is(0, SET_SECCOMP)],
  [CLONE, EPERM, is(0, CLONE_NEWUSER, CLONE_NEWUSER)],
  ...refuseSockets(),
  ...refuseOptions(LASTING_OPTIONS, NO_ERROR),
  ...refuseOptions(MISSING_OPTIONS, ENOPROTOOPT),
  ...FILTER_OPTIONS.map((pair): Refusal => [SET_OPTION, ENOPROTOOPT, is(1, 1), pair])
]

const [CLONE_FILES, CLONE_THREAD] = [0x400, 0x10000]
const SHARED_WITHOUT_FILE = 0x21
const HUGE_ADVICE = { hugePage: 14, collapse: 25 } as const
const [F_DUPFD, F_SETFL] = [0, 4]
/** Kinds of `ioctl` that any socket answers. */
const NETWORK_REQUESTS = { devices: 0x8900, wireless: 0x8b00 } as const

const RUNNER_REFUSALS: readonly Refusal[] = [
  // it is one process, whose memory is measured, and has one table of descriptors
  ...[CLONE_THREAD, CLONE_FILES].map((flag): Refusal => [CLONE, EPERM, is(0, 0, flag)]),
  // such memory stays when the process gives its pages back, and then nothing shows it
  [MAP, EPERM, is(3, SHARED_WITHOUT_FILE, SHARED_WITHOUT_FILE)],
  // and so does a huge page of which it keeps a small part, until the machine's memory runs out
  ...Object.values(HUGE_ADVICE).map((advice): Refusal => [['madvise', 28, 233], EINVAL, is(2, advice)]),
  [FCNTL, EINVAL, is(1, F_DUPFD)],
  [FCNTL, EINVAL, { at: 1, above: F_SETFL }],
  // its pipes are sockets of its node, which tell the addresses of the machine
  ...Object.values(NETWORK_REQUESTS).map((kind): Refusal => [IOCTL, EPERM, is(1, kind, REQUEST_KIND)])
]

/**
 * The filter of a sandbox's system calls, as the kernel takes it; undefined for other processors. Forbidden calls fail.
 * Programs are those of the machine and of containers; runners are what is started for Python and WebAssembly.
 * `clone3`, whose flags a filter cannot read, counts as missing: programs then use `clone`, which may not make a user
 * namespace.
 */
export function seccompFilter(use: 'runner' | 'program', arch: NodeJS.Architecture = process.arch): Buffer | undefined {
  const known = ARCHITECTURES[arch]
  if (known === undefined) return undefined
  const answer = (code: number, value: number, action: number): Instruction[] => [
    [code, 0, 1, value],
    [RETURN, 0, 0, action]
  ]
  const own: readonly Refusal[] = use === 'runner' ? RUNNER_REFUSALS : [[WRITE_MEMORY, EPERM, is(0, FIRST_PROCESS)]]
  const listed = use === 'runner' ? RUNNER_CALLS.flatMap(call => call[known.place] ?? []) : []
  return encode([
    [LOAD, 0, 0, ARCHITECTURE],
    [IF_EQUAL, 1, 0, known.audit],
    [RETURN, 0, 0, KILL],
    [LOAD, 0, 0, NUMBER],
    ...answer(IF_AT_LEAST, NEWEST, ERROR | ENOSYS),
    ...answer(IF_EQUAL, CLONE3, ERROR | ENOSYS),
    ...known.forbidden.flatMap(number => answer(IF_EQUAL, number, ERROR | EPERM)),
    ...[...REFUSALS, ...own].flatMap(refusal => instructionsOf(refusal, known)),
    [LOAD, 0, 0, NUMBER],
    ...listed.flatMap(number => answer(IF_EQUAL, number, ALLOW)),
    [RETURN, 0, 0, use === 'runner' ? ERROR | ENOSYS : ALLOW]
  ])
}

function instructionsOf([call, errno, ...when]: Refusal, { place }: Architecture): Instruction[] {
  let rest: Instruction[] = [[RETURN, 0, 0, ERROR | errno]]
  for (const condition of when) rest = [...testOf(condition, rest.length), ...rest]
  return [[LOAD, 0, 0, NUMBER], [IF_EQUAL, 0, rest.length, call[place]], ...rest]
}

/** @param skip instructions after it that are left out where the condition does not hold */
function testOf(condition: Condition, skip: number): Instruction[] {
  const load = (half: 0 | 1): Instruction => [LOAD, 0, 0, FIRST_ARGUMENT + (condition.at + half / 2) * ARGUMENT_BYTES]
  if ('above' in condition) return [load(0), [IF_ABOVE, 0, skip, condition.above]]
  if ('bits' in condition) return [load(0), [AND, 0, 0, condition.bits], [IF_EQUAL, 0, skip, condition.are]]
  const [ifGiven, ifNone] = condition.isGiven ? [0, skip] : [skip, 0]
  // of an address the kernel reads both halves
  return [load(0), [IF_ABOVE, 2 + ifGiven, 0, 0], load(1), [IF_ABOVE, ifGiven, ifNone, 0]]
}

/** `ifTrue` and `ifFalse` say how many of the next instructions are left out. */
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
