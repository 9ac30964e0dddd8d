import { Select } from '@mantine/core'
import type { AssetChoices, AssetView } from '../../model/asset.ts'
import type { JobView } from '../../model/job-view.ts'
import { hasCode } from '../connection.ts'
import { useApiQuery } from '../data.ts'
import { bytes } from '../format.ts'
import { sentence } from './states.tsx'

export const ASSETS_URL = '/v1/dev/assets'

export const shortVersion = (version: string): string => version.slice(0, 12)

/** Names this very version. */
export const assetReferenceOf = ({ name, version }: AssetView): string =>
  name === undefined ? `sha256:${version}` : `${name}@${version}`

/** The versions that a job has. A slot with a dot belongs to its image. */
export function assetChoicesOf(run: JobView | null): AssetChoices {
  const slots = Object.entries(run?.assets ?? {}).filter(([slot]) => !slot.includes('.'))
  return Object.fromEntries(slots.map(([slot, { version }]) => [slot, `sha256:${version}`]))
}

/**
 * Sends a request. If untrusted workers would get a private asset, asks the user and sends it again.
 * @param send gets the fields to add to the request
 */
export async function withSharingQuestion<T>(send: (consent: { shareAssets?: true }) => Promise<T>): Promise<T> {
  return await send({}).catch(async (error: unknown) => {
    if (!hasCode(error, 'NS_E_ASSET_PRIVATE') || !confirm(`${sentence(error.message)} Share it with them?`)) throw error
    return await send({ shareAssets: true })
  })
}

interface AssetFieldsProps {
  /** by slot: what the app gets unless another is chosen */
  readonly defaults: AssetChoices
  readonly chosen: AssetChoices
  readonly onChange: (chosen: AssetChoices) => void
}

/** A choice of asset for each slot of an app. */
export function AssetFields({ defaults, chosen, onChange }: AssetFieldsProps) {
  const slots = Object.entries({ ...defaults, ...chosen })
  const list = useApiQuery<{ assets: readonly AssetView[] }>(slots.length === 0 ? undefined : ASSETS_URL)
  const assets = list.data?.assets ?? []
  const labelOf = (asset: AssetView): string =>
    `${asset.label} ${shortVersion(asset.version)}${asset.isCurrent ? ', current' : ''}, ${bytes(asset.bytes)}`
  const options = assets.map(asset => ({ value: assetReferenceOf(asset), label: labelOf(asset) }))
  return slots.map(([slot, reference]) => {
    const meant = assets.find(
      asset =>
        [assetReferenceOf(asset), `sha256:${asset.version}`].includes(reference) ||
        (asset.isCurrent && asset.name === reference)
    )
    return (
      <Select
        key={slot}
        label={`Asset for ${slot}`}
        allowDeselect={false}
        // The default may be an asset of the app's owner.
        data={meant === undefined ? [{ value: reference, label: reference.slice(0, 40) }, ...options] : options}
        value={meant === undefined ? reference : assetReferenceOf(meant)}
        onChange={value => onChange({ ...chosen, [slot]: value ?? reference })}
      />
    )
  })
}
