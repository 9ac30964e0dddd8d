import type { Partitioner } from '../../model/block.ts'
import { NightshiftError } from '../../model/errors.ts'
import { LIMITS } from '../../model/limits.ts'
import { describe } from './parameters.ts'

const LIST = { type: 'array', minItems: 1, maxItems: LIMITS.chunksPerJob } as const

export const paramsPartitioner: Partitioner = {
  kind: 'partitioner',
  ...describe({
    name: 'params',
    data: 'any data',
    summary: 'One chunk per element of a list, or per point of a parameter grid',
    about: `Makes one chunk per element of a list, or per combination of named lists. A chunk
holds its element as JSON; for a grid that is an object with one value per name,
the last name changing fastest. The input is not read.`,
    params: {
      values: { ...LIST, description: 'A list; one chunk per element' },
      grid: {
        type: 'object',
        minProperties: 1,
        maxProperties: 64,
        additionalProperties: LIST,
        description: 'An object of lists; one chunk per combination of one value of each'
      }
    },
    rules: { oneOf: [{ required: ['values'] }, { required: ['grid'] }] },
    alternatives: ['values', 'grid'],
    example: `--partitioner params --param 'partitioner.grid={"x": [0, 1], "y": [0, 1, 2]}'`
  }),
  async *partition(_source, { values, grid }, { signal }) {
    const points = values === undefined ? combinations(grid as Grid) : jsonOf(values as readonly unknown[])
    for (const point of points) {
      signal.throwIfAborted()
      yield oneText(point)
    }
  }
}

type Grid = Readonly<Record<string, readonly unknown[]>>

async function* oneText(text: string): AsyncIterable<Uint8Array> {
  yield Buffer.from(text)
}

/**
 * Serializes each value. In a list with fractions, integers are written as 1.0, so that an app sees one type per axis.
 */
function jsonOf(values: readonly unknown[]): readonly string[] {
  const hasFractions = values.some(value => typeof value === 'number' && !Number.isInteger(value))
  return values.map(value => {
    const text = JSON.stringify(value)
    return hasFractions && typeof value === 'number' && /^-?\d+$/.test(text) ? `${text}.0` : text
  })
}

function* combinations(grid: Grid): Iterable<string> {
  const axes = Object.entries(grid).map(([name, list]) => [JSON.stringify(name), jsonOf(list)] as const)
  const total = axes.reduce((product, [, list]) => product * list.length, 1)
  if (total > LIMITS.chunksPerJob) {
    throw new NightshiftError(
      'NS_E_PARAMS_INVALID',
      `grid has ${total} combinations, a job may have ${LIMITS.chunksPerJob} chunks`,
      { remedy: 'make the lists shorter, or run the job in parts' }
    )
  }
  for (let index = 0; index < total; index++) {
    let rest = index
    const point = axes.toReversed().map(([name, list]) => {
      const value = list[rest % list.length] ?? 'null'
      rest = Math.floor(rest / list.length)
      return `${name}:${value}`
    })
    yield `{${point.reverse().join(',')}}`
  }
}
