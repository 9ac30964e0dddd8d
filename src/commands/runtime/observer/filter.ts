// The seccomp filter that hands a command's calls to observer.pl. It guards nothing: every call goes on afterwards.
import { constants } from 'node:fs'
import { AUDIT_ARCH, type SyscallName, SYSCALLS } from '../syscalls.ts'

/**
 * The launcher and the observer are under the filter too, and must not wait for themselves. They mark their own calls
 * with a bit that `open` and the `*at` calls ignore, and with an unusual size for the structure of `openat2`.
 */
export const OBSERVER_CONSTANTS = { own_open: 0x4000_0000, own_how_bytes: 184, no_follow: constants.O_NOFOLLOW }

const [LOAD, JUMP_IF_EQUAL, JUMP_IF_SET, RETURN] = [0x20, 0x15, 0x45, 0x06]
const [NUMBER_OFFSET, ARCH_OFFSET, ARGUMENTS_OFFSET] = [0, 4, 16]
const [O_PATH, LOCK_EX, F_SETLKW, F_OFD_SETLKW] = [0x20_0000, 2, 7, 38]

type Instruction = readonly [code: number, operand: number, skipIfTrue?: number, skipIfFalse?: number]
type Rule = readonly Instruction[]

const ALLOW: Instruction = [RETURN, 0x7fff_0000]
const NOTIFY: Instruction = [RETURN, 0x7fc0_0000]
const argument = (index: number): Instruction => [LOAD, ARGUMENTS_OFFSET + 8 * index]
const unless = (index: number, test: number, value: number): Rule => [argument(index), [test, value, 1], NOTIFY, ALLOW]

const WRITING_OPENS = constants.O_WRONLY | constants.O_RDWR | constants.O_EXCL
const UNOBSERVED_OPENS = constants.O_DIRECTORY | O_PATH | OBSERVER_CONSTANTS.own_open
const UNLESS_OWN: Rule = [[LOAD, ARGUMENTS_OFFSET + 4], [JUMP_IF_EQUAL, OBSERVER_CONSTANTS.own_open, 1], NOTIFY, ALLOW]

type Rules = Partial<Record<SyscallName, Rule>>
const each = (names: readonly SyscallName[], rule: Rule): Rules => Object.fromEntries(names.map(name => [name, rule]))

const CONNECTIONS_AND_LOCKS: Rules = {
  ...each(['bind', 'connect'], [NOTIFY]),
  sendto: unless(5, JUMP_IF_EQUAL, 0),
  flock: [argument(1), [JUMP_IF_SET, LOCK_EX, 1], ALLOW, NOTIFY],
  // SQLite calls F_SETLK several times for each query. What it protects shows as a conflict over the database.
  fcntl: [argument(1), [JUMP_IF_EQUAL, F_SETLKW, 2], [JUMP_IF_EQUAL, F_OFD_SETLKW, 1], ALLOW, NOTIFY]
}

export interface ObserverScope {
  readonly hasNetwork: boolean
  /** Which file calls are observed. Far more files are opened for reading than for writing, and each costs time. */
  readonly watched: 'none' | 'writes' | 'all'
}

/** The program in classic BPF. */
export function observerFilter({ hasNetwork, watched }: ObserverScope): Buffer {
  const openRule = (flags: number): Rule => {
    const onlyWrites: Rule = [argument(flags), [JUMP_IF_SET, WRITING_OPENS, 1], ALLOW]
    return [...(watched === 'all' ? [] : onlyWrites), ...unless(flags, JUMP_IF_SET, UNOBSERVED_OPENS)]
  }
  const files: Rules = {
    openat: openRule(2),
    open: openRule(1),
    openat2: unless(3, JUMP_IF_EQUAL, OBSERVER_CONSTANTS.own_how_bytes),
    ...each(['unlinkat', 'mkdirat', 'renameat2'], UNLESS_OWN),
    ...each(['creat', 'truncate', 'ftruncate', 'rename', 'renameat', 'unlink', 'mkdir', 'rmdir'], [NOTIFY]),
    ...each(['link', 'linkat', 'symlink', 'symlinkat'], [NOTIFY])
  }
  const all = Object.entries({
    ...(watched === 'none' ? {} : files),
    ...CONNECTIONS_AND_LOCKS,
    ...each(hasNetwork ? ['sendmsg', 'sendmmsg'] : [], [NOTIFY])
  })
  const rules = all.flatMap(([name, rule]): Rule => {
    const number = SYSCALLS[name as SyscallName]
    return number === undefined ? [] : [[JUMP_IF_EQUAL, number, 0, rule.length], ...rule]
  })
  const start: Rule = [[LOAD, ARCH_OFFSET], [JUMP_IF_EQUAL, AUDIT_ARCH ?? 0, 1], ALLOW, [LOAD, NUMBER_OFFSET]]
  return Buffer.concat([...start, ...rules, ALLOW].map(encode))
}

function encode([code, operand, skipIfTrue = 0, skipIfFalse = 0]: Instruction): Buffer {
  const bytes = Buffer.from([code, 0, skipIfTrue, skipIfFalse, 0, 0, 0, 0])
  bytes.writeUInt32LE(operand, 4)
  return bytes
}
