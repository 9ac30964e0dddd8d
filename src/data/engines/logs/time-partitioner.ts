import type { ChunkData, Partitioner, SourceFile } from '../../../model/block.ts'
import { dataFiles } from '../input/file-names.ts'
import { LF } from '../input/records.ts'
import { badInput, type Bytes } from '../input/streams.ts'
import { describe } from '../parameters.ts'
import { DURATION, parseSeconds } from '../quantities.ts'
import type { Instant } from '../values/times.ts'
import { DAY_SECONDS, TimeZone } from '../values/zones.ts'
import { logClocks, type LogContext, type LogParams } from './clock.ts'
import { forEachLine, logLines, openLog } from './log-file.ts'
import { ABOUT_TIMES, LOG_PARAMS, TIME_REMEDY } from './parameters.ts'
import { Spool } from './spool.ts'

export const timePartitioner: Partitioner = {
  kind: 'partitioner',
  ...describe({
    name: 'time',
    data: 'text',
    summary: 'Log lines by their time: one chunk an hour, a day …',
    about: `Cuts logs into one chunk for each window of time, in order. Lines of the same window
from several files come into the same chunk, file after file, the earliest first.
${ABOUT_TIMES}`,
    params: {
      every: { ...DURATION, default: '1h', description: 'Length of a window, such as 15m, 1h or 1d' },
      ...LOG_PARAMS
    },
    example: '--partitioner time --param partitioner.every=1d --input logs/'
  }),
  async *partition(source, params, context) {
    const spool = new Spool(context.scratch)
    try {
      const windows = byWindow(await findRuns(dataFiles(source), params, spool, context))
      for (const runs of windows) {
        context.signal.throwIfAborted()
        yield linesOf(runs, runs === windows.at(-1))
      }
    } finally {
      await spool.close()
    }
  }
}

/** Consecutive lines of one file in one window. */
interface Run {
  readonly source: Pick<SourceFile, 'open'>
  /** undefined until a line has a time */
  window: number | undefined
  readonly start: number
  end: number
  lacksNewline: boolean
}

/** More changes between windows than this mean that a log is not in order of time. */
const MAX_RUNS = 1_000_000

type TimeParams = LogParams & { readonly every?: unknown }

/** Reads the files, and keeps only where the windows begin and end. */
async function findRuns(
  files: readonly SourceFile[],
  params: TimeParams,
  spool: Spool,
  context: LogContext
): Promise<Run[]> {
  const clocks = await logClocks(files, params, context)
  const windowOf = windowing(params)
  const startOf = (file: SourceFile): number => clocks.get(file)?.start?.seconds ?? 0
  const runs: Run[] = []
  // rotation numbers the oldest file last
  for (const file of files.toSorted((a, b) => startOf(a) - startOf(b))) {
    const clock = clocks.get(file)
    if (clock === undefined) {
      await requireBlank(file, params)
      continue
    }
    const { blocks, offset } = await openLog(file, params)
    const source = offset === undefined ? spool : file
    let at = offset ?? spool.size
    let run: Run = { source, window: undefined, start: at, end: at, lacksNewline: false }
    runs.push(run)
    for await (const { bytes } of blocks) {
      context.signal.throwIfAborted()
      if (source === spool) await spool.append(bytes)
      forEachLine(bytes, (line, end) => {
        const time = clock.timeOf(line)
        const window: number | undefined = time === undefined ? run.window : windowOf(time)
        run.window ??= window
        if (window !== run.window) runs.push((run = { source, window, start: run.end, end: 0, lacksNewline: false }))
        run.end = at + end
      })
      if (runs.length > MAX_RUNS)
        throw badInput(
          `the lines of ${file.path} are not in order of time: they change windows more than ${MAX_RUNS} times`,
          'choose longer windows with "every", or sort the log first'
        )
      at += bytes.length
      run.lacksNewline = bytes.at(-1) !== LF
    }
  }
  return runs
}

/** Windows of whole days begin at local midnight. Shorter ones count real time, which clock changes do not repeat. */
function windowing({ every, timezone }: TimeParams): (time: Instant) => number {
  const length = parseSeconds(every)
  const zone = new TimeZone(timezone)
  if (length % DAY_SECONDS === 0) return ({ seconds }) => Math.floor(zone.toLocal(seconds) / length)
  const micros = Math.max(1, Math.round(length * 1e6))
  return ({ seconds, nanos }) => Math.floor((seconds * 1e6 + Math.floor(nanos / 1000)) / micros)
}

async function requireBlank(file: SourceFile, params: LogParams): Promise<void> {
  for await (const [line] of logLines(file, params))
    if (line !== undefined)
      throw badInput(
        `no time was recognized in ${file.path}, which begins with ${JSON.stringify(line.slice(0, 80))}`,
        `${TIME_REMEDY}; or cut it with the partitioner "lines"`
      )
}

/** Sorts rather than using a Map, whose keys a file could make collide. */
function byWindow(runs: Run[]): readonly (readonly Run[])[] {
  const windows: Run[][] = []
  for (const run of runs.sort((a, b) => (a.window ?? 0) - (b.window ?? 0))) {
    const last = windows.at(-1)
    if (last !== undefined && last[0]?.window === run.window) last.push(run)
    else windows.push([run])
  }
  return windows
}

function linesOf(runs: readonly Run[], isLastWindow: boolean): ChunkData {
  function* segments(): Iterable<Bytes | readonly Uint8Array[]> {
    for (const run of runs) {
      yield run.source.open({ start: run.start, end: run.end })
      if (run.lacksNewline && !(isLastWindow && run === runs.at(-1))) yield [Buffer.of(LF)]
    }
  }
  async function* bytes(): Bytes {
    for (const segment of segments()) yield* segment
  }
  return Object.assign(bytes(), { segments })
}
