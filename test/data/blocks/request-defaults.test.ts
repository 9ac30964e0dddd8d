import { expect, it } from 'vitest'
import { withApiDefaults, withDefaults, withoutAlternatives } from '../../../src/data/blocks/request-defaults.ts'

const BASE = {
  app: 'count@1.0',
  partitioner: 'lines',
  dataSource: { dataSourceDescriptor: 'url' },
  params: { partitioner: { count: 10, header: true }, app: { top: 5, lower: true }, assembler: {} },
  config: { replicas: 2, retries: 1 }
}

it('fills in parameters and settings one by one', () => {
  const given = { params: { app: { top: 9 } }, config: { retries: null, budget: '1' } }
  expect(withDefaults(given, BASE)).toEqual({
    ...BASE,
    params: { ...BASE.params, app: { top: 9, lower: true } },
    config: { replicas: 2, retries: 1, budget: '1' }
  })
})

it('leaves out the defaults that contradict the request', () => {
  const given = { inputFrom: 'j-a', params: { partitioner: { size: '1 MiB' } }, config: { confidence: 0.999 } }
  const { params, config, dataSource } = withDefaults(
    { ...given, dataSource: undefined },
    withoutAlternatives(given, BASE)
  )
  expect(params.partitioner).toEqual({ size: '1 MiB', header: true })
  expect(config).toEqual({ confidence: 0.999, retries: 1 })
  expect(dataSource).toBeUndefined()
  expect(withDefaults({ partitioner: 'files' }, BASE).params.partitioner).toEqual({})
})

it('adds a size to the count of a repeated job', () => {
  const { params } = withDefaults({ params: { partitioner: { size: '1 MiB' } } }, BASE)
  expect(params.partitioner).toEqual({ count: 10, size: '1 MiB', header: true })
})

it("replaces a block's parameters as a whole for the API", () => {
  expect(withApiDefaults({ params: { app: { top: 9 } }, config: { retries: 3 } }, BASE)).toEqual({
    ...BASE,
    params: { ...BASE.params, app: { top: 9 } },
    config: { replicas: 2, retries: 3 }
  })
})
