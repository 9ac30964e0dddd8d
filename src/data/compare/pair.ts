import type {
  AcceptedDifference,
  Closeness,
  CompareRule,
  Difference,
  DifferenceSeverity
} from '../../model/comparison.ts'
import type { Region } from './region.ts'

/** Something of the baseline, and the same thing of the other result. */
export type Both<T> = readonly [T, T]

export function both<T, U>([a, b]: Both<T>, map: (one: T) => U): Both<U> {
  return [map(a), map(b)]
}

export interface FileDifference extends Omit<Difference, 'file'> {
  /** of differing text, where `numberLine` is not set; `compareDatedText` removes it, so it is in no report */
  readonly line?: number
}

/** A column whose numbers differ. */
export interface MeasuredColumn {
  readonly name: string | undefined
  /** the tolerances that would cover it, if any would */
  readonly closeness: Closeness | undefined
  /** it needs them */
  readonly hasFailed: boolean
}

export interface Reporter {
  /** A finding with an empty `noise` is one that the measured columns cover. */
  readonly report: (finding: FileDifference) => void
  readonly accept: (found: Omit<AcceptedDifference, 'file'>) => void
  /** names a part that differs, but is no part of the content */
  readonly skip: (part: string) => void
  readonly measure: (column: MeasuredColumn) => void
}

const discard = (): void => undefined
export const SILENT: Reporter = { report: discard, accept: discard, skip: discard, measure: discard }

export type FormatReader = (pair: FilePair) => Promise<void>

/** Two versions of one file or archive member. */
export interface FilePair extends Reporter {
  readonly name: string
  /** of an archive */
  readonly isMember?: boolean
  readonly regions: Both<Region>
  readonly rule: CompareRule
  /** the rule allows no difference, so the default rule would already be a remedy */
  readonly demandsIdentity: boolean
  /** Compares a member, by default by its own format. The only member of a gzip file has an empty name. */
  readonly compareMember: (name: string, regions: Both<Region>, reader?: FormatReader) => Promise<void>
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
    severity: DifferenceSeverity = 'different',
    line?: number
  ) {
    super(place)
    const show = (value: typeof expected): string => (value === undefined ? 'nothing' : String(value))
    this.finding = {
      severity,
      place,
      expected: show(expected),
      actual: show(actual),
      ...(line !== undefined && { line })
    }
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
