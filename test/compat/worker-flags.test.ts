import { expect, it } from 'vitest'
import { type LegacyWorkerFlags, withLegacyFlags } from '../../src/compat/worker-options.ts'
import { NO_CONTAINERS } from '../../src/runtime/containers/owner-settings.ts'
import { parseByc } from '../../src/model/bytechip.ts'
import type { WorkerOptions } from '../../src/node/worker-options.ts'
import { announceOf, Bench, JOB } from '../worker/bench.ts'

/** The bid, or the code of the refusal, for an hour of one core. */
function answerWith(flags: LegacyWorkerFlags, image = ''): bigint | string | undefined {
  const { price, containers } = withLegacyFlags({ containers: NO_CONTAINERS } as WorkerOptions, flags)
  const bench = new Bench()
  bench.state = { ...bench.state, config: { ...bench.state.config, price, images: containers?.names } }
  bench.meet()
  const announce = { ...announceOf(JOB), workMs: 3_600_000, maxPrice: parseByc('100') }
  Object.assign(announce.requirements ?? {}, { image, cores: 1 })
  const answer = bench.say({ announce }).at(-1)
  return answer?.bid?.price ?? answer?.noBid?.reason?.code
}

it('bids by --tariff, for the images that --allow-image and --deny-image leave', () => {
  const flags = { tariff: { core: 0.5, gib: 0, gpu: 0 }, allowImage: ['python'], denyImage: ['python:2*'] }
  const answers = ['python:3.12', 'python:2.7', 'alpine:3'].map(name => answerWith(flags, `docker.io/library/${name}`))
  expect(answers).toEqual([parseByc('0.5'), 'IMAGE_REFUSED', 'IMAGE_REFUSED'])
})
