import { type Static, type TSchema, Type } from '@sinclair/typebox'
import { GIB } from './units.ts'

/** Size limits and sources of container images. Name filters are in the owner's settings. */
export interface ImageRules {
  /** per image, unpacked */
  readonly maxBytes: number
  /** for all images, with LRU eviction */
  readonly quotaBytes: number
  /** registries that this machine uses itself; other images come from the coordinator */
  readonly registries: readonly string[]
}

export const DEFAULT_IMAGE_RULES: ImageRules = {
  maxBytes: 10 * GIB,
  quotaBytes: 20 * GIB,
  registries: [
    'docker.io',
    'ghcr.io',
    'quay.io',
    'gcr.io',
    'registry.gitlab.com',
    'public.ecr.aws',
    'mcr.microsoft.com'
  ]
}

/**
 * Why the owner forbids an image; undefined when it may run.
 * @param id `sha256:` and the hash of its config; an image without one may be any that the owner allows by id
 */
export function nameRefusal(reference: string, { allow, deny }: OwnerRules['images'], id?: string): string | undefined {
  const denied = deny.find(pattern => pattern === id || matches(pattern, reference))
  if (denied !== undefined) return `the image ${reference} is on this machine's deny list (${denied})`
  const allows = (pattern: string): boolean =>
    pattern.startsWith('sha256:') ? id === undefined || pattern === id : matches(pattern, reference)
  if (allow.length > 0 && !allow.some(allows))
    return `the image ${reference} is not on this machine's list of allowed images`
  return undefined
}

/** A pattern without a registry means docker.io, like the name of an image. */
function matches(pattern: string, reference: string): boolean {
  const full =
    /^[^/]*[.:*][^/]*\/|^localhost\//.test(pattern) || pattern === '*'
      ? pattern
      : `docker.io/${pattern.includes('/') ? '' : 'library/'}${pattern}`
  // otherwise "*.example.com/*" would match "docker.io/attacker/a.example.com/b"
  const [registry = ''] = full.split('/')
  if (registry.includes('.') && !patternMatches(registry, reference.split('/')[0] ?? '')) return false
  // otherwise "*:1*" would match any digest starting with 1
  const name = pattern.includes('@') ? reference : reference.replace(/@.*/s, '')
  return ['', ':*', '@*'].some(version => patternMatches(full + version, name))
}

export const WEEKDAYS = ['monday', 'tuesday', 'wednesday', 'thursday', 'friday', 'saturday', 'sunday'] as const
const everyDay = <T>(make: () => T) =>
  Object.fromEntries(WEEKDAYS.map(day => [day, make()])) as Record<(typeof WEEKDAYS)[number], T>

const closed = { additionalProperties: false }
const Percent = Type.Number({ minimum: 1, maximum: 100 })
const Megabits = Type.Union([Type.Number({ minimum: 1, maximum: 1_000_000 }), Type.Null()])
const Caps = Type.Object({ cpu: Percent, memory: Percent }, closed)
const Patterns = Type.Array(Type.String({ minLength: 1, maxLength: 200 }), { maxItems: 1000 })
const Lists = Type.Object({ allow: Patterns, deny: Patterns }, closed)
/** `22:00-24:00`; `22:00-06:00` ends on the next day */
const Hours = Type.Array(
  Type.String({ pattern: '^([01]\\d|2[0-3]):[0-5]\\d-(([01]\\d|2[0-3]):[0-5]\\d|24:00)$', examples: ['22:00-06:00'] }),
  { maxItems: 24 }
)

/** ByteChips */
const Amount = Type.Number({ minimum: 0, maximum: 1_000_000_000 })

/** Maximum price script timeout; a bidding round lasts 2 s. */
const MAX_SCRIPT_MS = 1500

/** How the owner prices a chunk. */
const PriceRulesSchema = Type.Object(
  {
    /**
     * `level`: the suggested tariff times `level`. `tariff`: `core`, `gib` and `gpu`. `script`: a program of the owner
     */
    strategy: Type.Union([Type.Literal('level'), Type.Literal('tariff'), Type.Literal('script')]),
    /** per mille of the suggested tariff */
    level: Type.Integer({ minimum: 1, maximum: 1_000_000 }),
    /** ByteChips for an hour of one core, of one GiB of memory, and of one GPU */
    core: Amount,
    gib: Amount,
    gpu: Amount,
    /**
     * a program and its arguments. It gets the job as JSON on stdin and prints {"price": 0.5} or {"no": "why"}
     */
    script: Type.Union([
      Type.Null(),
      Type.Array(Type.String({ minLength: 1, maxLength: 4096 }), { minItems: 1, maxItems: 32 })
    ]),
    /** time limit of the program */
    scriptMs: Type.Integer({ minimum: 10, maximum: MAX_SCRIPT_MS }),
    /** bounds for what an hour of a task costs, ByteChips; null: none */
    minimum: Type.Union([Type.Null(), Amount]),
    maximum: Type.Union([Type.Null(), Amount]),
    /** bounds of the bid for one chunk, where no hourly bound is set */
    minPerChunk: Type.Optional(Amount),
    maxPerChunk: Type.Optional(Amount)
  },
  closed
)

export const MAX_WEIGHT = 100

const fields = {
  /** caps while the machine is in use, percent of all cores and memory */
  inUse: Caps,
  /** the same while it is idle */
  idle: Caps,
  /** the machine is idle after this time without input from keyboard, mouse or terminal, seconds */
  idleAfter: Type.Number({ minimum: 10, maximum: 86_400 }),
  /** while the machine is in use: go on within the `inUse` caps, or pause */
  whenInUse: Type.Union([Type.Literal('reduce'), Type.Literal('pause')]),
  /** a machine without a logged-in user is in use when other programs take more than this, percent of all cores */
  inUseAbove: Percent,
  /** pause while other programs take more than this, percent of all cores; null: never */
  pauseAbove: Type.Union([Percent, Type.Null()]),
  onBattery: Type.Union([Type.Literal('pause'), Type.Literal('run')]),
  /** keep the machine from suspending while it has work and mains power */
  keepAwake: Type.Boolean(),
  /** when to work; null: always. Days without an entry have no hours. `timeZone`: IANA name, or `local` */
  schedule: Type.Union([
    Type.Null(),
    Type.Object(
      {
        timeZone: Type.String({ minLength: 1, maxLength: 64 }),
        hours: Type.Partial(Type.Object(everyDay(() => Hours)), closed)
      },
      closed
    )
  ]),
  /** traffic quota over the last `days` days, including containers; null: no limit */
  traffic: Type.Union([
    Type.Null(),
    Type.Object(
      {
        gib: Type.Number({ exclusiveMinimum: 0, maximum: 1_000_000 }),
        days: Type.Integer({ minimum: 1, maximum: 366 })
      },
      closed
    )
  ]),
  /** caps for the transfer of inputs, apps, images and results, megabits per second; null: none */
  downloadMbit: Megabits,
  uploadMbit: Megabits,
  /** read inputs from buckets and write results to them, with requests that the coordinator has signed */
  buckets: Type.Boolean(),
  /** run the jobs of a coordinator's members too, such as volunteers who spend their earnings; default true */
  memberJobs: Type.Boolean(),
  /** disk quota for content, images and results; no task fits in less than the minimum */
  diskGib: Type.Number({ minimum: 0.1, maximum: 1_000_000 }),
  /** GPUs are lent never, while the machine is idle, or always */
  gpu: Type.Union([Type.Literal('never'), Type.Literal('idle'), Type.Literal('always')]),
  /** scheduling priority of apps, 0 (like other programs) to 19 (lowest) */
  nice: Type.Integer({ minimum: 0, maximum: 19 }),
  /**
   * allowed coordinators (peer ids), apps and images (names, or ids such as `sha256:…`), with `*` for any characters.
   * `deny` wins; an empty `allow` allows all
   */
  coordinators: Lists,
  apps: Lists,
  images: Lists,
  /** by peer id: a coordinator's share of the machine, relative to others that have work; default 1 */
  weights: Type.Record(Type.String(), Type.Integer({ minimum: 1, maximum: MAX_WEIGHT }), { maxProperties: 1000 }),
  /** price rules that differ from those of the command line */
  price: Type.Partial(PriceRulesSchema, closed)
}

export type OwnerRules = { [Name in keyof typeof fields]: Static<(typeof fields)[Name]> }

export const PROFILES = ['desktop', 'always', 'nights'] as const
export type OwnerProfile = (typeof PROFILES)[number]

/** The owner's settings: a profile, and the rules that differ from it. Caps and lists may have only one field. */
export const OwnerSettingsSchema: TSchema = Type.Partial(
  Type.Object({
    profile: Type.Union(PROFILES.map(name => Type.Literal(name))),
    ...fields,
    inUse: Type.Partial(Caps, closed),
    idle: Type.Partial(Caps, closed),
    coordinators: Type.Partial(Lists, closed),
    apps: Type.Partial(Lists, closed),
    images: Type.Partial(Lists, closed)
  }),
  closed
)

/** True for the name of a setting or of a group of settings. */
export function isSetting(name: string): boolean {
  return Object.hasOwn(OwnerSettingsSchema['properties'] as object, name)
}

type PartialGroups = 'inUse' | 'idle' | 'coordinators' | 'apps' | 'images'
export type OwnerSettings = { readonly profile?: OwnerProfile } & Partial<Omit<OwnerRules, PartialGroups>> & {
    readonly [K in PartialGroups]?: Partial<OwnerRules[K]>
  }

const EVERYTHING: Static<typeof Lists> = { allow: [], deny: [] }

const DESKTOP: OwnerRules = {
  inUse: { cpu: 50, memory: 50 },
  idle: { cpu: 90, memory: 90 },
  idleAfter: 300,
  whenInUse: 'reduce',
  inUseAbove: 25,
  pauseAbove: 75,
  onBattery: 'pause',
  keepAwake: true,
  buckets: true,
  memberJobs: true,
  schedule: null,
  traffic: null,
  downloadMbit: null,
  uploadMbit: null,
  diskGib: 10,
  gpu: 'idle',
  nice: 10,
  coordinators: EVERYTHING,
  apps: EVERYTHING,
  images: EVERYTHING,
  weights: {},
  price: {}
}

/**
 * `desktop`: a machine with a user. `always`: a machine for this purpose alone.
 * `nights`: a machine that is free from 22:00 to 06:00.
 */
export const PROFILE_RULES: Readonly<Record<OwnerProfile, OwnerRules>> = {
  desktop: DESKTOP,
  always: {
    ...DESKTOP,
    inUse: { cpu: 100, memory: 90 },
    idle: { cpu: 100, memory: 90 },
    pauseAbove: null,
    onBattery: 'run',
    gpu: 'always',
    nice: 5
  },
  nights: { ...DESKTOP, whenInUse: 'pause', schedule: { timeZone: 'local', hours: everyDay(() => ['22:00-06:00']) } }
}

export type PriceRules = Static<typeof PriceRulesSchema>

export const DEFAULT_PRICES: PriceRules = {
  strategy: 'level',
  level: 1000,
  core: 0.75,
  gib: 0.25,
  gpu: 0,
  script: null,
  scriptMs: 1000,
  minimum: null,
  maximum: null
}

/** Two settings that contradict each other; undefined when there are none. */
export function priceContradiction(
  rules: PriceRules
): { readonly one: keyof PriceRules; readonly other: keyof PriceRules; readonly why: string } | undefined {
  const { strategy, script, minimum, maximum } = rules
  if (minimum !== null && maximum !== null && minimum > maximum)
    return { one: 'minimum', other: 'maximum', why: 'no price is both' }
  if (strategy === 'script' && script === null)
    return { one: 'strategy', other: 'script', why: 'there is no program to ask' }
  return undefined
}

/**
 * Glob match where `*` is any string. Avoids regular expressions: names are untrusted, and four stars would allow
 * ReDoS.
 */
export function patternMatches(pattern: string, name: string): boolean {
  const [first = '', ...parts] = pattern.split('*')
  const last = parts.pop()
  if (last === undefined) return name === first
  let at = first.length
  for (const part of parts) {
    const found = name.indexOf(part, at)
    if (found < 0) return false
    at = found + part.length
  }
  return name.startsWith(first) && name.slice(at).endsWith(last)
}
