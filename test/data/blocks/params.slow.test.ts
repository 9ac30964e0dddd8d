import { describe, expect, it } from 'vitest'
import { checkSchema, validateParams } from '../../../src/data/blocks/params.ts'

const owner = (paramsSchema: Record<string, unknown>) => ({ name: 'demo', paramsSchema })

describe('validateParams', () => {
  it('fills in defaults and leaves its argument alone', async () => {
    const params = { a: 1, deep: {} }
    const schema = {
      type: 'object',
      properties: {
        a: { type: 'integer' },
        b: { default: 'x' },
        deep: { type: 'object', properties: { c: { default: 3 } } }
      }
    }
    expect(await validateParams(owner(schema), params)).toEqual({ a: 1, b: 'x', deep: { c: 3 } })
    expect(params).toEqual({ a: 1, deep: {} })
  })

  it('rejects defaults that exceed the request depth limit', async () => {
    const deep: unknown = JSON.parse('['.repeat(200) + ']'.repeat(200))
    await expect(validateParams(owner({ properties: { a: { default: deep } } }), {})).rejects.toThrow('levels')
  })

  it('validates an "$async" schema synchronously, without affecting other users', async () => {
    const [eve, zoe] = await Promise.allSettled([
      validateParams(owner({ $async: true, required: ['x'] }), {}, 'eve'),
      validateParams(owner({ properties: { n: { default: 2 } } }), {}, 'zoe')
    ])
    expect(zoe).toEqual({ status: 'fulfilled', value: { n: 2 } })
    expect(eve).toMatchObject({ reason: { code: 'NS_E_PARAMS_INVALID' } })
    const inner = { $ref: '#/definitions/a', definitions: { a: { $async: true, required: ['x'] } } }
    await expect(checkSchema(inner, 'paramsSchema')).rejects.toMatchObject({ code: 'NS_E_BLOCK_INVALID' })
  })

  it('survives a schema that exhausts memory with a few large allocations', async () => {
    const items = { properties: { s: { default: 'x'.repeat(200_000) } } }
    const a = { default: [...Array.from({ length: 500 }, () => ({})), { s: '€' }], items, maxItems: 1, const: 1 }
    await expect(checkSchema({ properties: { a: { ...a, minItems: 9999 } } }, 'paramsSchema')).rejects.toThrow(
      /takes more than/
    )
    expect(await validateParams(owner({ properties: { n: { default: 1 } } }), {})).toEqual({ n: 1 })
  })

  it('accepts anything when there is no schema', async () => {
    expect(await validateParams({ name: 'demo' }, { any: [1] })).toEqual({ any: [1] })
  })

  it('lists every error with its field, what is allowed and what was found', async () => {
    const schema = {
      type: 'object',
      required: ['size'],
      additionalProperties: false,
      properties: {
        size: { type: 'integer' },
        mode: { enum: ['fast', 'slow'] },
        list: { items: { minimum: 3 } },
        when: { type: 'string', format: 'date' }
      }
    }
    const failing = validateParams(owner(schema), { mode: 'medium', list: [5, 1], when: 'soon', extra: true })
    await expect(failing).rejects.toThrow(
      expect.objectContaining({ code: 'NS_E_PARAMS_INVALID', remedy: expect.any(String) })
    )
    await expect(failing).rejects.toThrow(
      'size is missing; there is no field "extra" (there is size, mode, list, when); mode: expected "fast" ' +
        'or "slow", got "medium"; list[1]: must be at least 3, got 1; when: must be a valid date, got "soon"'
    )
  })

  it.each([
    'http://json-schema.org/draft-07/schema#',
    'https://json-schema.org/draft/2020-12/schema',
    'http://json-schema.org/draft-04/schema#',
    undefined
  ])('reads schemas of %s', async $schema => {
    const schema = {
      ...($schema === undefined ? {} : { $schema }),
      type: 'object',
      properties: { n: { type: 'number' } }
    }
    expect(await validateParams(owner(schema), { n: 1 })).toEqual({ n: 1 })
    await expect(validateParams(owner(schema), { n: 'x' })).rejects.toThrow('n: expected a number')
  })

  it('supports keywords specific to draft 2020-12', async () => {
    const schema = {
      $schema: 'https://json-schema.org/draft/2020-12/schema',
      properties: { pair: { prefixItems: [{ type: 'string' }] } }
    }
    await expect(validateParams(owner(schema), { pair: [1] })).rejects.toThrow('pair[0]: expected text')
  })

  it.each<[string, Record<string, unknown>]>([
    ['an unknown type', { type: 'thing' }],
    ['an external reference', { $ref: 'https://example.com/schema.json' }],
    ['an invalid pattern', { properties: { a: { pattern: '(' } } }],
    ['excessive size', { description: 'x'.repeat(300_000) }]
  ])('refuses a schema with %s', async (_, schema) => {
    await expect(validateParams(owner(schema), {})).rejects.toThrow(
      expect.objectContaining({ code: 'NS_E_BLOCK_INVALID' })
    )
  })

  it('rejects oversized parameters', async () => {
    await expect(validateParams({ name: 'demo' }, { a: 'x'.repeat(2_000_000) })).rejects.toThrow(
      expect.objectContaining({ code: 'NS_E_PARAMS_INVALID' })
    )
  })

  it('aborts ReDoS and exponential schemas without blocking other work', async () => {
    let beats = 0
    const heart = setInterval(() => beats++, 50)
    const title = { type: 'string', pattern: '^(\\w+\\s?)*$', default: `${'a'.repeat(60)}!` }
    const endless = { properties: { title } }
    const levels = Array.from({ length: 40 }, (_, n) => {
      const next = { $ref: `#/definitions/d${n + 1}` }
      return [`d${n}`, { allOf: [next, next] }] as const
    })
    const huge = { definitions: { ...Object.fromEntries(levels), d40: { type: 'string' } }, $ref: '#/definitions/d0' }
    let isOver = false
    const refused = Promise.all([
      expect(checkSchema(endless, 'paramsSchema', 'eve')).rejects.toThrow(/paramsSchema.*takes more than 5 s/),
      expect(validateParams(owner(huge), {}, 'eve')).rejects.toThrow(/schema.json of demo.*takes more than/)
    ]).finally(() => {
      isOver = true
    })
    // Requests of different users are interleaved.
    expect(await validateParams(owner({ properties: { n: { default: 2 } } }), {}, 'zoe')).toEqual({ n: 2 })
    expect(isOver).toBe(false)
    await refused
    clearInterval(heart)
    expect(beats).toBeGreaterThan(20)
    expect(await validateParams(owner({ properties: { n: { default: 1 } } }), {})).toEqual({ n: 1 })
  })
})
