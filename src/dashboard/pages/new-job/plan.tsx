import { useDebouncedValue } from '@mantine/hooks'
import { useQuery } from '@tanstack/react-query'
import type { JobPlan } from '../../../coordinator/reports/plan.ts'
import { hasCode, requestApi } from '../../connection.ts'
import { StatTile } from '../../parts/shell.tsx'
import { QueryView, MutedText, sentence } from '../../parts/states.tsx'
import { byc, bytes, count, countOf, duration } from '../../format.ts'
import { describeCheckingCost } from '../../../model/coverage.ts'
import { STAGING_COST } from '../../../model/direct.ts'
import { reuseLines } from '../../../model/reuse.ts'
import { sharedAddressText } from '../../../model/shared-address.ts'
import { tabSupportText } from '../../../model/tab-support.ts'

const DEBOUNCE_MS = 500

const SOURCES: Readonly<Record<JobPlan['chunk']['source'], string>> = {
  measured: 'The time comes from earlier jobs of this app.',
  estimated: 'The time comes from your estimate.',
  unknown: 'It has not run here yet: the time is known once its first chunks are done.'
}

/** Estimated cost and duration, based on current offers. */
export function PlanOf({ body, hasData }: { body: object; hasData: boolean }) {
  // A plan shares nothing. The user is asked at the start.
  const [text] = useDebouncedValue(JSON.stringify({ ...body, shareAssets: true }), DEBOUNCE_MS)
  const plan = useQuery({
    queryKey: ['plan', text],
    queryFn: async ({ signal }) =>
      await requestApi<JobPlan>('POST', '/v1/computing/jobs/plan', JSON.parse(text), signal),
    placeholderData: before => before,
    retry: false
  })
  if (!hasData && hasCode(plan.error, 'NS_E_NO_CHUNKS'))
    return <MutedText>Add data to see the estimated time and cost.</MutedText>
  return <QueryView of={plan}>{found => <Plan {...found} />}</QueryView>
}

function Plan(plan: JobPlan) {
  const { chunks, eta, price, reuse, sharedAddress, browserTabs, egress, warnings, checking } = plan
  return (
    <>
      <div className="figures">
        <StatTile name="Chunks">{count(chunks.count)}</StatTile>
        <StatTile name="Est. time">{eta === undefined ? 'not known' : duration(eta.p50Ms)}</StatTile>
        <StatTile name="Est. cost">{byc(price.total.typical)}</StatTile>
      </div>
      {checking !== undefined && (
        <MutedText>{checking.map(cost => sentence(describeCheckingCost(cost, byc))).join(' ')}</MutedText>
      )}
      {sharedAddress !== undefined && <MutedText>{sentence(sharedAddressText(sharedAddress))}</MutedText>}
      {egress !== undefined && (
        <MutedText>
          It reads about {bytes(egress.bytes.typical)} from the bucket
          {egress.isDirect ? `, and leaves its data there: ${STAGING_COST}` : ''}.
          {egress.refusal && ` ${sentence(egress.refusal.message)} ${sentence(egress.refusal.remedy ?? '')}`}
        </MutedText>
      )}
      {reuse !== undefined && <MutedText>{reuseLines(reuse).map(sentence).join(' ')}</MutedText>}
      {warnings !== undefined && <MutedText>{warnings.map(sentence).join(' ')}</MutedText>}
      <MutedText>{verdictOf(plan)}</MutedText>
      <MutedText>{sentence(tabSupportText(browserTabs))}</MutedText>
    </>
  )
}

function verdictOf({ refusal, placed, workers, chunk, missing }: JobPlan): string {
  if (refusal !== undefined) return `${sentence(refusal.message)} ${sentence(refusal.remedy ?? '')}`
  if (placed) return `${countOf(workers.matching, 'machine')} can run it. ${SOURCES[chunk.source]}`
  if (missing === undefined) return 'No machine can run it now.'
  return `${sentence(missing.reason.text)} ${sentence(missing.remedy)}`
}
