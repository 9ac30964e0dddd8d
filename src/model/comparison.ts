import { type Static, Type } from '@sinclair/typebox'
import { Choice } from './files.ts'

/** Ten times what float32 matrix products differ by between CPUs, relative to their median magnitude. */
export const DEFAULT_TOLERANCE = 1e-4

/** The relative difference that floating-point numbers may have. 0 demands identical content. */
export const Tolerance = Type.Number({ minimum: 0, maximum: 1 })

/** As in `numpy.isclose`: two numbers may differ by `absolute` plus `relative` times the smaller magnitude. */
const closeness = {
  relative: Type.Optional(Type.Number({ minimum: 0, maximum: 1 })),
  absolute: Type.Optional(Type.Number({ minimum: 0 }))
}
const ClosenessSchema = Type.Object(closeness, { additionalProperties: false })
export type Closeness = Static<typeof ClosenessSchema>

export const MAX_NAMED_COLUMNS = 64

const CompareRuleSchema = Type.Object(
  {
    tolerance: Type.Optional(Tolerance),
    /** the default rule applies, although a more general glob has a tolerance of 0 */
    rounding: Type.Optional(Type.Boolean()),
    ...closeness,
    /** by the name of a column, key or array */
    columns: Type.Optional(Type.Record(Type.String(), ClosenessSchema, { maxProperties: MAX_NAMED_COLUMNS })),
    /** a shell command that prints the file `{}` in a form that the comparator reads */
    through: Type.Optional(Type.String({ minLength: 1, maxLength: 4096 })),
    /** decibels that the worst region of an image, a video frame or a sound must reach */
    psnr: Type.Optional(Type.Number({ minimum: 0, maximum: 200 })),
    /** the file is neither compared nor assembled */
    ignore: Type.Optional(Type.Boolean())
  },
  { additionalProperties: false }
)
export type CompareRule = Static<typeof CompareRuleSchema>

/** A manifest's `compare`: rules by glob. */
export const CompareRulesSchema = Type.Record(Type.String(), CompareRuleSchema, { maxProperties: 32 })
export type CompareRules = Static<typeof CompareRulesSchema>

/** Globs of the files that are compared. The others are delivered unverified. */
export const CheckedFilesSchema = Type.Array(Type.String({ minLength: 1, maxLength: 1024 }), {
  minItems: 1,
  maxItems: 32
})

/** What the built-in comparator is asked. */
export interface CompareSettings {
  /** see `CheckedFilesSchema`; default: all files */
  readonly check?: readonly string[] | undefined
  readonly rules: CompareRules
  /** the job's own, which overrides that of the rules. Only 0 also overrides `relative`, `absolute` and `columns` */
  readonly tolerance?: number | undefined
}

/**
 * How far two results are apart, in rising order.
 * - near: just outside the rules, or at the rounding level of the file's other numbers
 * - uncertain: the comparator did not understand the files, could not read the baseline, or gave up
 * - different: it understood the baseline, and the other file differs beyond doubt
 */
export const SEVERITIES = ['near', 'uncertain', 'different'] as const
export type DifferenceSeverity = (typeof SEVERITIES)[number]

export const MAX_DIFFERENCE_CHARS = 200
export const MAX_REPORTED_FILES = 20
const Text = Type.String({ maxLength: MAX_DIFFERENCE_CHARS })

const located = {
  file: Text,
  /** such as "line 3, field 2"; starts with the member's name in an archive */
  place: Text,
  /** the values in the baseline and in the other result */
  expected: Text,
  actual: Text
}

/** Tolerances that cover the measured noise of a column with a margin. Without a name, those of the whole file. */
const NoiseSchema = Type.Object({ column: Type.Optional(Text), ...closeness }, { additionalProperties: false })
export type Noise = Static<typeof NoiseSchema>

const DifferenceSchema = Type.Object(
  {
    severity: Choice(SEVERITIES),
    ...located,
    /** the line of a number in a text file, counted from 1; not set for an archive's member */
    numberLine: Type.Optional(Type.Integer({ minimum: 1 })),
    /** the tolerance or PSNR at which the two would be equal; neither if no setting accepts them */
    tolerance: Type.Optional(Type.Number()),
    psnr: Type.Optional(Type.Number()),
    /** the tool without which the file was compared by bytes */
    missing: Type.Optional(Choice(['ffmpeg', 'tables'])),
    /** the side that is malformed, or on which `through` failed */
    unreadable: Type.Optional(Choice(['expected', 'actual', 'both'])),
    /** what `throughCommandOf` takes, whose command would make the file comparable */
    format: Type.Optional(Text),
    /** of each column that failed; empty if equal bytes were demanded and the default rule accepts the file */
    noise: Type.Optional(Type.Array(NoiseSchema, { maxItems: MAX_NAMED_COLUMNS }))
  },
  { additionalProperties: false }
)
export type Difference = Static<typeof DifferenceSchema>

const AcceptedDifferenceSchema = Type.Object(
  {
    ...located,
    /** as a share of the magnitude of the number or its column, or of a medium's peak */
    size: Type.Number({ minimum: 0 }),
    psnr: Type.Optional(Type.Number())
  },
  { additionalProperties: false }
)
/** Two values that differ, but count as equal. */
export type AcceptedDifference = Static<typeof AcceptedDifferenceSchema>

/** Returns the first of two that are equally large. */
export function largerAccepted(
  a: AcceptedDifference | undefined,
  b: AcceptedDifference | undefined
): AcceptedDifference | undefined {
  return a === undefined || (b !== undefined && b.size > a.size) ? b : a
}

/** The comparator's answer. Two results are equal if `largest` is empty. */
export const ComparisonSchema = Type.Object(
  {
    first: Type.Optional(DifferenceSchema),
    /** the largest difference of each file, largest first */
    largest: Type.Array(DifferenceSchema, { maxItems: MAX_REPORTED_FILES }),
    /** the largest difference that the rules accepted */
    accepted: Type.Optional(AcceptedDifferenceSchema),
    /** parts that differ but were left out, such as "a.png: its text chunks" */
    unverified: Type.Optional(Type.Array(Text, { maxItems: MAX_REPORTED_FILES }))
  },
  { additionalProperties: false }
)
export type Comparison = Static<typeof ComparisonSchema> & {
  /** Hashes of what the rules left of files that differ. A rule is blind if other chunks have the same. */
  readonly remainders?: readonly { readonly file: string; readonly sha256: string }[]
}

/** Two results of a chunk that did not count as equal. */
export interface Dispute {
  readonly chunk: number
  /** the machines that gave the expected and the actual value, by name */
  readonly machines: readonly string[]
  /** both are absent if only times, compression or other metadata differ */
  readonly first?: Difference
  readonly largest?: Difference
}

/** A difference on one scale for numbers and media. Infinite if no tolerance accepts it. */
export function relativeSize({ tolerance, psnr }: Pick<Difference, 'tolerance' | 'psnr'>): number {
  return tolerance ?? (psnr === undefined ? Infinity : 10 ** (-psnr / 20))
}

export const INSTALL_COMMANDS = { ffmpeg: 'apt install ffmpeg', tables: 'nightshift engine install tables' } as const
