import { LOSSES, type TreeDetails, warnOfPaths, withTreeDetails } from '../../data/engines/tree-details.ts'
import { openSource } from '../../data/sources/input-files.ts'
import type { ApiClient } from '../client/api-client.ts'
import type { JobRequest } from '../client/jobs-api.ts'
import type { Frontend } from '../frontend.ts'

/** Tells the partitioner "code" about the modes, symlinks and empty directories of the uploaded `input`. */
export async function describeCodeInput(
  client: ApiClient,
  request: JobRequest,
  input: string,
  { warn }: Frontend
): Promise<JobRequest> {
  if (request.partitioner !== 'code' || input === '-') return request
  const uploaded = new Set(request.files?.map(({ path }) => path))
  const files = (await openSource(input)).files.filter(({ path }) => uploaded.has(path))
  const partitioner = await withTreeDetails(request.params?.partitioner ?? {}, input, files)
  if (partitioner['tree'] === undefined) return request
  const engine = await client.get<{ readonly paramsSchema?: { readonly properties?: object } }>('/v1/dev/engines/code')
  if ('tree' in (engine.paramsSchema?.properties ?? {}))
    return { ...request, params: { ...request.params, partitioner } }
  // an earlier release would refuse the parameter
  const { executables = [], symlinks = [], emptyDirectories = [] } = partitioner['tree'] as TreeDetails
  warnOfPaths(warn, LOSSES.modes, executables)
  warnOfPaths(warn, LOSSES.copied, symlinks)
  warnOfPaths(warn, LOSSES.empty, emptyDirectories)
  return request
}
