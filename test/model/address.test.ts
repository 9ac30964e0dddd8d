import { expect, it } from 'vitest'
import { addressOf, locationOf } from '../../src/model/address.ts'

it.each(['s3://bucket/logs/*.gz', 'gs://bucket/a', 'az://box/a/b.csv', 'https://example.org/a.txt?b=1'])(
  'round-trips %s through a location',
  address => {
    const location = locationOf(address, 'key')
    expect(location?.params).toMatchObject({ secretId: 'key' })
    expect(location === undefined ? undefined : addressOf(location)).toBe(address)
  }
)
