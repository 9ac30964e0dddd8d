import { type Condition, type DenyRule, denyRules, EPERM, FORBIDDEN_NAMES, is } from './seccomp.ts'

/** All unrestricted syscalls of Linux 6.12, except `clone3`. Engines skip unknown names. */
const ALLOWED = `
  accept accept4 access alarm arch_prctl bind brk cachestat capget capset chdir chmod chown clock_getres clock_gettime
  clock_nanosleep close close_range connect copy_file_range creat dup dup2 dup3 epoll_create epoll_create1 epoll_ctl
  epoll_pwait epoll_pwait2 epoll_wait eventfd eventfd2 execve execveat exit exit_group faccessat faccessat2 fadvise64
  fanotify_mark fchdir fchmod fchmodat fchmodat2 fchown fchownat fdatasync fgetxattr flistxattr flock fork
  fremovexattr fsetxattr fstat fstatfs fsync ftruncate futex futex_requeue futex_wait futex_waitv futex_wake futimesat
  get_mempolicy get_robust_list get_thread_area getcpu getcwd getdents getdents64 getegid geteuid getgid getgroups
  getitimer getpeername getpgid getpgrp getpid getppid getpriority getrandom getresgid getresuid getrlimit getrusage
  getsid getsockname getsockopt gettid gettimeofday getuid getxattr inotify_add_watch inotify_init inotify_init1
  inotify_rm_watch io_cancel io_destroy io_getevents io_pgetevents io_submit ioprio_get kill landlock_add_rule
  landlock_create_ruleset landlock_restrict_self lchown lgetxattr link linkat listen listmount listxattr llistxattr
  lremovexattr lseek lsetxattr lsm_get_self_attr lsm_list_modules lsm_set_self_attr lstat madvise map_shadow_stack
  mbind membarrier migrate_pages mincore mkdir mkdirat mknod mknodat modify_ldt move_pages mprotect mq_getsetattr
  mq_notify mq_open mq_timedreceive mq_timedsend mq_unlink mremap mseal msgctl msgget msgrcv msgsnd msync munlock
  munlockall munmap nanosleep newfstatat open openat openat2 pause pidfd_open pidfd_send_signal pipe pipe2 pkey_alloc
  pkey_free pkey_mprotect poll ppoll pread64 preadv preadv2 process_madvise process_mrelease
  process_vm_readv process_vm_writev pselect6 pwrite64 pwritev pwritev2 read readahead readlink readlinkat readv
  recvfrom recvmmsg recvmsg remap_file_pages removexattr rename renameat renameat2 restart_syscall rmdir rseq
  rt_sigaction rt_sigpending rt_sigprocmask rt_sigqueueinfo rt_sigreturn rt_sigsuspend rt_sigtimedwait
  rt_tgsigqueueinfo sched_get_priority_max sched_get_priority_min sched_getaffinity sched_getattr sched_getparam
  sched_getscheduler sched_rr_get_interval sched_setaffinity sched_setparam sched_yield select semctl semget
  semop semtimedop sendmmsg sendmsg sendto set_mempolicy set_mempolicy_home_node set_robust_list set_thread_area
  set_tid_address setfsgid setfsuid setgid setgroups setitimer setpgid setregid setresgid setresuid setreuid
  setsid setuid setxattr shmat shmctl shmdt shmget shutdown sigaltstack signalfd signalfd4 stat statfs statmount statx
  symlink symlinkat sync sync_file_range syncfs sysfs sysinfo tee tgkill time timer_create timer_delete
  timer_getoverrun timer_gettime timer_settime timerfd_create timerfd_gettime timerfd_settime times tkill truncate
  umask uname unlink unlinkat ustat utime utimensat utimes vfork wait4 waitid write writev
`
  .trim()
  .split(/\s+/)

/** Alternative names used by older gVisor versions. */
const GVISOR_NAMES = ['fstatat', 'pselect']

/**
 * The program filter as an OCI seccomp profile. The engines' defaults let apps allocate the whole disk at once, and
 * Podman's also allows user namespaces, which widen the kernel attack surface.
 *
 * It is an allowlist because an engine cannot deny syscalls newer than itself, and those can bypass restrictions: with
 * `file_setattr`, an app can make XFS allocate gigabytes per byte written.
 */
export function seccompProfile(hasGpus = false): string {
  const denied = denyRules(hasGpus)
  const rule = (names: readonly string[], when: readonly Condition[], errno?: number): object => ({
    names,
    ...(errno === undefined ? { action: 'SCMP_ACT_ALLOW' } : { action: 'SCMP_ACT_ERRNO', errnoRet: errno }),
    args: when.map(comparisonOf)
  })
  const partly = [...new Set(denied.map(([[name]]) => name))]
  return JSON.stringify({
    // TRACE without a tracer gives ENOSYS even in gVisor, which turns ERRNO into EPERM and breaks glibc's fallbacks
    defaultAction: 'SCMP_ACT_TRACE',
    syscalls: [
      rule(FORBIDDEN_NAMES, [], EPERM),
      ...denied.map(([[name], errno, ...when]) => rule([name], when, errno)),
      rule([...ALLOWED, ...GVISOR_NAMES], []),
      ...partly.flatMap(name => allowedCases(name, denied).map(when => rule([name], when)))
    ]
  })
}

function comparisonOf(condition: Condition): object {
  if ('isGiven' in condition)
    return { index: condition.at, value: 0, op: condition.isGiven ? 'SCMP_CMP_NE' : 'SCMP_CMP_EQ' }
  return 'above' in condition
    ? { index: condition.at, value: condition.above, op: 'SCMP_CMP_GT' }
    : { index: condition.at, value: condition.bits, valueTwo: condition.are, op: 'SCMP_CMP_MASKED_EQ' }
}

/** A mask and value over a syscall's concatenated arguments. */
interface Pattern {
  readonly bits: bigint
  readonly are: bigint
}

const ANY: Pattern = { bits: 0n, are: 0n }
const ARGUMENTS = [0, 1, 2, 3, 4, 5]
const ARGUMENT_BITS = 32
const ALL_BITS = 2 ** ARGUMENT_BITS - 1
/** Socket option levels: IP, socket, TCP, UDP, IPv6, ICMPv6, raw and netlink. */
const LEVELS = [0, 1, 6, 17, 41, 58, 255, 270]
/** Argument ranges that are meaningful for an app's sockets and files. Other values need no allow rule. */
const IN_USE: Readonly<Record<string, readonly (readonly Condition[])[]>> = {
  fcntl: [[is(1, 0, ALL_BITS - 63)], [is(1, 1024, ALL_BITS - 31)]],
  // the resulting rules also match the three options with ASCII magic numbers
  prctl: [[is(0, 0, ALL_BITS - 127)]],
  prlimit64: [[is(1, 0, ALL_BITS - 15)]],
  setrlimit: [[is(0, 0, ALL_BITS - 15)]],
  setsockopt: LEVELS.map(level => [is(1, level), is(2, 0, ALL_BITS - 127)])
}

/**
 * Computes the complement of a syscall's deny rules, since profile rules are unordered and have no "else". Minimizes
 * the count: engines recompile rules per container, and 160 of them slowed startup by 20 %.
 */
function allowedCases(name: string, denied: readonly DenyRule[]): readonly (readonly Condition[])[] {
  const refused = denied.flatMap(([[call], , ...when]) => (call === name ? [when] : []))
  const pointers = refused.flat().flatMap(condition => ('isGiven' in condition ? [condition.at] : []))
  const holes = refused.flatMap(patternsOf)
  const wanted = (IN_USE[name] ?? [[]]).flatMap(patternsOf).flatMap(whole => subtractAll(whole, holes))
  const rules = new Set(wanted.map(piece => widened(piece, holes)))
  for (const rule of [...rules].reverse()) {
    rules.delete(rule)
    if (wanted.some(piece => overlap(piece, rule) && subtractAll(piece, [...rules]).length > 0)) rules.add(rule)
  }
  return [...rules].map(({ bits, are }) =>
    ARGUMENTS.filter(at => partOf(bits, at) !== 0).map(at =>
      pointers.includes(at) ? { at, isGiven: partOf(are, at) === 1 } : is(at, partOf(are, at), partOf(bits, at))
    )
  )
}

/**
 * Relaxes the mask of the last constrained argument as far as the denied patterns allow. Engines build a decision
 * tree, so conditions on earlier arguments must stay identical or disjoint.
 */
function widened({ bits, are }: Pattern, holes: readonly Pattern[]): Pattern {
  for (const at of ARGUMENTS.toReversed()) {
    for (let bitIndex = ARGUMENT_BITS - 1; bitIndex >= 0; bitIndex--) {
      const fewer = bits & ~(1n << (shiftOf(at) + BigInt(bitIndex)))
      if (fewer !== bits && !holes.some(hole => overlap({ bits: fewer, are }, hole))) bits = fewer
    }
    if (partOf(bits, at) !== 0) break
  }
  return { bits, are: are & bits }
}

function partOf(all: bigint, at: number): number {
  return Number(BigInt.asUintN(ARGUMENT_BITS, all >> shiftOf(at)))
}

function overlap(one: Pattern, other: Pattern): boolean {
  return ((one.are ^ other.are) & one.bits & other.bits) === 0n
}

function subtractAll(whole: Pattern, holes: readonly Pattern[]): readonly Pattern[] {
  return holes.reduce((left, hole) => left.flatMap(pattern => subtract(pattern, hole)), [whole])
}

function shiftOf(at: number): bigint {
  return BigInt((ARGUMENTS.length - 1 - at) * ARGUMENT_BITS)
}

/** Converts a conjunction of conditions to a union of patterns. */
function patternsOf([first, ...others]: readonly Condition[]): readonly Pattern[] {
  if (first === undefined) return [ANY]
  // a pointer is modelled as one bit: null or not
  if ('isGiven' in first) return patternsOf([is(first.at, Number(first.isGiven), 1), ...others])
  const own =
    'above' in first
      ? subtract(ANY, { bits: BigInt(ALL_BITS), are: BigInt(first.above) }).filter(({ are }) => are > first.above)
      : [{ bits: BigInt(first.bits), are: BigInt(first.are) }]
  const shift = shiftOf(first.at)
  return patternsOf(others).flatMap(({ bits, are }) =>
    own.map(one => ({ bits: bits | (one.bits << shift), are: are | (one.are << shift) }))
  )
}

/** Pattern subtraction: one piece for each bit that can be the first to differ from `hole`. */
function subtract(pattern: Pattern, hole: Pattern): Pattern[] {
  if (!overlap(pattern, hole)) return [pattern]
  const pieces: Pattern[] = []
  let { bits, are } = pattern
  for (let bit = 1n << BigInt(ARGUMENTS.length * ARGUMENT_BITS); bit > 0n; bit >>= 1n) {
    if ((hole.bits & ~bits & bit) === 0n) continue
    bits |= bit
    pieces.push({ bits, are: are | (~hole.are & bit) })
    are |= hole.are & bit
  }
  return pieces
}
