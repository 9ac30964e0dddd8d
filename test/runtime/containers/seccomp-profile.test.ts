import { describe, expect, it } from 'vitest'
import { seccompProfile } from '../../../src/runtime/sandbox/seccomp-profile.ts'

interface Rule {
  readonly names: readonly string[]
  readonly action: string
  readonly args: readonly { index: number; value: number; valueTwo?: number; op: string }[]
}

const { defaultAction, syscalls } = JSON.parse(seccompProfile()) as { defaultAction: string; syscalls: Rule[] }
const [ALLOWED, REFUSED, MISSING] = ['SCMP_ACT_ALLOW', 'SCMP_ACT_ERRNO', 'SCMP_ACT_TRACE']

/** The actions of all matching rules, as engines apply rules in any order. */
function actionFor(name: string, ...given: readonly number[]): string {
  return actionIn(syscalls, name, given)
}

function actionIn(rules: readonly Rule[], name: string, given: readonly number[]): string {
  const fits = ({ index, value, valueTwo, op }: Rule['args'][number]): boolean =>
    op === 'SCMP_CMP_GT' ? (given[index] ?? 0) > value : ((given[index] ?? 0) & value) >>> 0 === valueTwo
  const actions = rules.filter(rule => rule.names.includes(name) && rule.args.every(fits)).map(rule => rule.action)
  return [...new Set(actions)].join(' or ') || defaultAction
}

function notAllowed(count: number, ask: (number: number) => string): readonly number[] {
  return [...Array(count).keys()].filter(number => ask(number) !== ALLOWED)
}

describe('the container seccomp profile', () => {
  it('denies unknown calls, such as file_setattr, which can fill an XFS disk', () => {
    for (const name of ['file_setattr', 'a_call_of_next_year']) expect(actionFor(name)).toBe(MISSING)
  })

  it('denies clone3 with TRACE, as the errno under gVisor would break threads', () => {
    expect(actionFor('clone3')).toBe(MISSING)
    // A tracer could allow the call.
    expect(actionFor('ptrace')).toBe(REFUSED)
  })

  it('denies installing seccomp filters, but allows other prctl options', () => {
    expect(actionFor('seccomp', 1, 0)).toBe(REFUSED)
    expect(notAllowed(128, option => actionFor('prctl', option))).toEqual([22])
    // These option numbers are ASCII magic values.
    for (const option of [0x53564d41, 0x59616d61, 0x41555856]) expect(actionFor('prctl', option)).toBe(ALLOWED)
  })

  it('filters calls by argument', () => {
    expect(notAllowed(1056, request => actionFor('fcntl', 0, request))).toEqual([1024, 1040])
    expect(notAllowed(256, kind => actionFor('ioctl', 0, 0xc0080001 + kind * 256))).toEqual([0x58, 0x66, 0x94])
    expect(notAllowed(128, name => actionFor('setsockopt', 0, 1, name))).toEqual([13, 26, 27, 47, 50, 51, 60, 73])
    for (const level of [0, 1, 17, 41, 58, 255, 270]) expect(actionFor('setsockopt', 0, level, 18)).toBe(ALLOWED)
    expect(notAllowed(128, name => actionFor('setsockopt', 0, 6, name))).toEqual([18, 31])
    expect(notAllowed(16, kind => actionFor('socket', 10, kind + 0x80000, 58))).toEqual([5, 6])
    expect(actionFor('socket', 40, 1, 0)).toBe(REFUSED)
    expect(actionFor('socket', 2, 1, 132)).toBe(REFUSED)
    expect(actionFor('clone', 0x10000011)).toBe(REFUSED)
    expect(actionFor('clone', 0x3d0f00)).toBe(ALLOWED)
    expect(notAllowed(8, flags => actionFor('memfd_create', 0, flags))).toEqual([4, 5, 6, 7])
    for (const name of ['fallocate', 'io_setup']) expect(actionFor(name)).toBe(REFUSED)
  })

  it('lets a task with GPUs call fallocate only in the mode that its file size limit bounds', () => {
    const withGpus = (JSON.parse(seccompProfile(true)) as { syscalls: Rule[] }).syscalls
    expect([0, 1, 16].map(mode => actionIn(withGpus, 'fallocate', [3, mode]))).toEqual([ALLOWED, REFUSED, REFUSED])
  })

  it('compares each argument once per rule, as engines OR repeated comparisons', () => {
    for (const { args } of syscalls) expect(new Set(args.map(({ index }) => index)).size).toBe(args.length)
  })

  it('stays small, as it is compiled per container and gVisor fails at 600 comparisons', () => {
    expect(syscalls.flatMap(({ args }) => args).length).toBeLessThan(143)
  })
})
