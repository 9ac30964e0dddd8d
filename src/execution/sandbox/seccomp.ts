type SystemCall = readonly [name: string, x64: number, arm64: number]

/**
 * No program may call it for the first process of its sandbox. That one is bubblewrap's and takes all others with it
 * when the task or the node ends: an app that wrote to its memory could have it stay.
 */
const WRITE_MEMORY: SystemCall = ['process_vm_writev', 311, 271]
const FIRST_PROCESS = 1

/**
 * System calls of the network, for the memory of a program's other processes, by which those of MPI talk, and for
 * memory that belongs to no process. Numbers are for x64 and arm64. Runners need none of them, and must not send open
 * files to their node, which would wait until those are closed.
 */
const PROGRAMS_ONLY: readonly SystemCall[] = [
  ['accept', 43, 202],
  ['accept4', 288, 242],
  ['bind', 49, 200],
  ['connect', 42, 203],
  ['listen', 50, 201],
  ['memfd_create', 319, 279],
  ['msgget', 68, 186],
  ['process_vm_readv', 310, 270],
  WRITE_MEMORY,
  ['semget', 64, 190],
  ['sendmmsg', 307, 269],
  ['sendmsg', 46, 211],
  ['shmget', 29, 194],
  ['socket', 41, 198]
]

/** Only x64 has these beside `clone`. A runner is one process, whose memory is measured. */
const FORKS_X64 = { fork: 57, vfork: 58 } as const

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
 * Kinds of `ioctl` that file systems answer. Some take room as `fallocate` does, and with those of Btrfs an app could
 * copy everything into its folder that is on the same disk.
 */
const FILE_SYSTEM_REQUESTS = { xfs: 0x5800, ext: 0x6600, btrfs: 0x9400 } as const
const REQUEST_KIND = 0xff00

/**
 * A request of `fcntl`. While an app has a lease on a file, each program that opens it waits for up to 45 seconds. The
 * kernel gives one to programs of the file's owner, even where they may only read, as apps may their input and image.
 */
const SET_LEASE = 1024

/**
 * Options of sockets, by level and number. With these the kernel keeps a closed socket and all that waits in it for as
 * long as an app likes. They are said to be set, as some libraries give up without them.
 */
const LASTING_OPTIONS = { tcpUserTimeout: [6, 18], pacingRate: [1, 47] } as const

/**
 * Closed sockets of SCTP still take data, so two of them can keep each other for as long as an app likes. It is asked
 * for by its number, or by a kind of socket that no other protocol of the internet has.
 */
const SCTP = { protocol: 132, kind: 5, families: [2, 10] } as const
const SOCKET_KIND = 0xf

interface Architecture {
  /** the kernel's number for it */
  readonly audit: number
  readonly clone: number
  readonly fallocate: number
  readonly fcntl: number
  readonly ioctl: number
  readonly socket: number
  readonly setOption: number
  readonly writeMemory: number
  readonly locking: readonly number[]
  readonly programsOnly: readonly number[]
  readonly forbidden: readonly number[]
}

const ARCHITECTURES: Readonly<Partial<Record<NodeJS.Architecture, Architecture>>> = {
  x64: {
    audit: 0xc000003e,
    clone: 56,
    fallocate: FALLOCATE[1],
    fcntl: 72,
    ioctl: 16,
    socket: 41,
    setOption: 54,
    writeMemory: WRITE_MEMORY[1],
    locking: LOCKING.map(([, x64]) => x64),
    programsOnly: [...PROGRAMS_ONLY.map(([, x64]) => x64), ...Object.values(FORKS_X64)],
    forbidden: [...FORBIDDEN.map(([, x64]) => x64), ...Object.values(FORBIDDEN_X64)]
  },
  arm64: {
    audit: 0xc00000b7,
    clone: 220,
    fallocate: FALLOCATE[2],
    fcntl: 25,
    ioctl: 29,
    socket: 198,
    setOption: 208,
    writeMemory: WRITE_MEMORY[2],
    locking: LOCKING.map(([, , arm64]) => arm64),
    programsOnly: PROGRAMS_ONLY.map(([, , arm64]) => arm64),
    forbidden: FORBIDDEN.map(([, , arm64]) => arm64)
  }
}

const CLONE3 = 435
const CLONE_NEWUSER = 0x10000000
const CLONE_THREAD = 0x00010000
/** Numbers from here on are those of x32, another way to ask the same kernel. */
const X32 = 0x40000000

/** Instructions of classic BPF. */
const LOAD = 0x20
const AND = 0x54
const IF_EQUAL = 0x15
const IF_AT_LEAST = 0x35
const IF_ANY_BIT = 0x45
const RETURN = 0x06
/** Offsets in what the kernel shows of a system call. */
const NUMBER = 0
const ARCHITECTURE = 4
const FIRST_ARGUMENT = 16
const SECOND_ARGUMENT = 24
const THIRD_ARGUMENT = 32

const ALLOW = 0x7fff0000
const KILL = 0x80000000
const ERROR = 0x00050000
const NO_ERROR = 0
const EPERM = 1
const EINVAL = 22
const ENOSYS = 38
const EOPNOTSUPP = 95

const ONLY_THREADS: readonly Instruction[] = [
  [IF_ANY_BIT, 1, 0, CLONE_THREAD],
  [RETURN, 0, 0, ERROR | EPERM]
]

/** Calls that are newer than these lists count as missing for programs. */
const NEWEST = 463
/**
 * Kinds of sockets that no network namespace holds: to the machine around a virtual one, and to the kernel's ciphers.
 */
const OPEN_FAMILIES = { vsock: 40, alg: 38 } as const

/**
 * The filter of a sandbox's system calls, as the kernel takes it; undefined for other processors. Forbidden calls fail.
 * Programs are those of the machine and of containers; runners are what is started for Python and WebAssembly.
 * `clone3`, whose flags a filter cannot read, counts as missing: programs then use `clone`, which may not make a user
 * namespace.
 */
export function seccompFilter(use: 'runner' | 'program', arch: NodeJS.Architecture = process.arch): Buffer | undefined {
  const known = ARCHITECTURES[arch]
  if (known === undefined) return undefined
  const refuse = (code: number, value: number, answer: number): Instruction[] => [
    [code, 0, 1, value],
    [RETURN, 0, 0, answer]
  ]
  const refuseSome = (call: number, refusals: readonly Instruction[]): Instruction[] => [
    [IF_EQUAL, 0, refusals.length + 1, call],
    ...refusals,
    [RETURN, 0, 0, ALLOW]
  ]
  return encode([
    [LOAD, 0, 0, ARCHITECTURE],
    [IF_EQUAL, 1, 0, known.audit],
    [RETURN, 0, 0, KILL],
    [LOAD, 0, 0, NUMBER],
    ...refuse(IF_AT_LEAST, X32, ERROR | ENOSYS),
    ...refuse(IF_EQUAL, CLONE3, ERROR | ENOSYS),
    ...(use === 'runner' ? known.programsOnly : []).flatMap(number => refuse(IF_EQUAL, number, ERROR | EPERM)),
    ...known.forbidden.flatMap(number => refuse(IF_EQUAL, number, ERROR | EPERM)),
    ...refuse(IF_EQUAL, known.fallocate, ERROR | EOPNOTSUPP),
    ...known.locking.flatMap(number => refuse(IF_EQUAL, number, ERROR | EINVAL)),
    ...refuseSome(known.fcntl, [[LOAD, 0, 0, SECOND_ARGUMENT], ...refuse(IF_EQUAL, SET_LEASE, ERROR | EPERM)]),
    ...refuseSome(known.ioctl, [
      [LOAD, 0, 0, SECOND_ARGUMENT],
      [AND, 0, 0, REQUEST_KIND],
      ...Object.values(FILE_SYSTEM_REQUESTS).flatMap(kind => refuse(IF_EQUAL, kind, ERROR | EOPNOTSUPP))
    ]),
    ...(use === 'runner'
      ? []
      : [
          ...refuse(IF_AT_LEAST, NEWEST, ERROR | ENOSYS),
          ...refuseSome(known.writeMemory, [
            [LOAD, 0, 0, FIRST_ARGUMENT],
            ...refuse(IF_EQUAL, FIRST_PROCESS, ERROR | EPERM)
          ]),
          ...refuseSome(known.socket, [
            [LOAD, 0, 0, FIRST_ARGUMENT],
            ...Object.values(OPEN_FAMILIES).flatMap(family => refuse(IF_EQUAL, family, ERROR | EPERM)),
            [LOAD, 0, 0, THIRD_ARGUMENT],
            ...refuse(IF_EQUAL, SCTP.protocol, ERROR | EPERM),
            ...SCTP.families.flatMap((family): Instruction[] => [
              [LOAD, 0, 0, FIRST_ARGUMENT],
              [IF_EQUAL, 0, 4, family],
              [LOAD, 0, 0, SECOND_ARGUMENT],
              [AND, 0, 0, SOCKET_KIND],
              ...refuse(IF_EQUAL, SCTP.kind, ERROR | EPERM)
            ])
          ]),
          ...refuseSome(
            known.setOption,
            Object.values(LASTING_OPTIONS).flatMap(([level, option]): Instruction[] => [
              [LOAD, 0, 0, SECOND_ARGUMENT],
              [IF_EQUAL, 0, 3, level],
              [LOAD, 0, 0, THIRD_ARGUMENT],
              ...refuse(IF_EQUAL, option, ERROR | NO_ERROR)
            ])
          )
        ]),
    ...refuseSome(known.clone, [
      [LOAD, 0, 0, FIRST_ARGUMENT],
      ...refuse(IF_ANY_BIT, CLONE_NEWUSER, ERROR | EPERM),
      ...(use === 'runner' ? ONLY_THREADS : [])
    ]),
    [RETURN, 0, 0, ALLOW]
  ])
}

/**
 * The filter for programs as engines read it. Their own ones let apps take the whole disk at once, and Podman's also
 * make user namespaces, and with them reach parts of the kernel that are closed to them otherwise.
 */
export function seccompProfile(): string {
  const refuse = (names: readonly string[], errno: number, args: readonly object[] = []): object => ({
    names,
    action: 'SCMP_ACT_ERRNO',
    errnoRet: errno,
    args
  })
  return JSON.stringify({
    defaultAction: 'SCMP_ACT_ALLOW',
    syscalls: [
      refuse(['clone3'], ENOSYS),
      refuse([...FORBIDDEN.map(([name]) => name), ...Object.keys(FORBIDDEN_X64)], EPERM),
      refuse([FALLOCATE[0]], EOPNOTSUPP),
      ...LOCKING.map(([name]) => refuse([name], EINVAL)),
      ...Object.values(FILE_SYSTEM_REQUESTS).map(kind =>
        refuse(['ioctl'], EOPNOTSUPP, [{ index: 1, value: REQUEST_KIND, valueTwo: kind, op: 'SCMP_CMP_MASKED_EQ' }])
      ),
      refuse(['fcntl'], EPERM, [isInt(1, SET_LEASE)]),
      refuse(['clone'], EPERM, [{ index: 0, value: CLONE_NEWUSER, valueTwo: CLONE_NEWUSER, op: 'SCMP_CMP_MASKED_EQ' }]),
      ...Object.values(OPEN_FAMILIES).map(family => refuse(['socket'], EPERM, [isInt(0, family)])),
      refuse(['socket'], EPERM, [isInt(2, SCTP.protocol)]),
      ...SCTP.families.map(family =>
        refuse(['socket'], EPERM, [isInt(0, family), { ...isInt(1, SCTP.kind), value: SOCKET_KIND }])
      ),
      ...Object.values(LASTING_OPTIONS).map(([level, option]) =>
        refuse(['setsockopt'], NO_ERROR, [isInt(1, level), isInt(2, option)])
      )
    ]
  })
}

/** The kernel reads half of such an argument. A filter that compares all of it would let any other half pass. */
function isInt(index: number, value: number): object {
  return { index, value: 0xffffffff, valueTwo: value, op: 'SCMP_CMP_MASKED_EQ' }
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
