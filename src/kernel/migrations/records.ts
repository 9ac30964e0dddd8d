import type { Store } from '../../model/services.ts'

export type RecordSource = Pick<Store, 'get' | 'range'>

/** A parsed record. Conversions declare only the fields that they look into. */
export type Json = Readonly<Record<string, unknown>>
