import type { CompareRule, Difference, DifferenceSeverity } from '../../model/comparison.ts'
import type { Region } from './region.ts'

/** Something of the baseline, and the same thing of the other result. */
export type Both<T> = readonly [T, T]

export function both<T, U>([a, b]: Both<T>, map: (one: T) => U): Both<U> {
  return [map(a), map(b)]
}

export type FileDifference = Omit<Difference, 'file'>

/** Two versions of one file or archive member. */
export interface FilePair {
  readonly name: string
  readonly regions: Both<Region>
  readonly rule: CompareRule
  readonly report: (finding: FileDifference) => void
  /** Compares a member by its own format. The only member of a gzip file has an empty name. */
  readonly compareMember: (name: string, regions: Both<Region>) => Promise<void>
}

/**
 * "Close" is not transitive: two honest results can lie on opposite sides of a third. So a difference counts against
 * a worker only beyond this multiple of what is allowed.
 */
export const NEAR_FACTOR = 2

/** A difference that no tolerance accepts. It ends the comparison of its file. */
export class Mismatch extends Error {
  readonly finding: FileDifference

  constructor(
    place: string,
    expected: string | number | undefined,
    actual: string | number | undefined,
    severity: DifferenceSeverity = 'different'
  ) {
    super(place)
    const show = (value: typeof expected): string => (value === undefined ? 'nothing' : String(value))
    this.finding = { severity, place, expected: show(expected), actual: show(actual) }
  }
}

/** This machine lacks the tool that reads a file. */
export class MissingTool extends Error {
  readonly tool: NonNullable<Difference['missing']>

  constructor(tool: MissingTool['tool']) {
    super(tool)
    this.tool = tool
  }
}

/** @throws Mismatch at the first item that differs */
export function requireSame(place: string, [a, b]: Both<readonly (string | number)[]>): void {
  for (let i = 0; i < Math.max(a.length, b.length); i++) if (a[i] !== b[i]) throw new Mismatch(place, a[i], b[i])
}
