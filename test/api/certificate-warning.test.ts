import { expect, it } from 'vitest'
import { DAY_MS } from '../../src/model/units.ts'
import { checkCertificate } from '../../src/service/problems/lab-checks.ts'

it.each([
  [90, 75, []],
  [90, 77, ['warning']],
  [6, 3, []],
  [6, 5, ['warning']]
])('a certificate of %i days has, on day %i, the problems %j', (days, day, severities) => {
  const validity = { validFromDate: new Date(0), validToDate: new Date(days * DAY_MS) }
  expect(checkCertificate(validity, day * DAY_MS, 'renew it').map(({ severity }) => severity)).toEqual(severities)
})
