import { existsSync } from 'node:fs'
import { open } from 'node:fs/promises'
import type { ApiClient } from '../client/api-client.ts'
import { TemplateSchema } from '../../model/block.ts'
import { errorMessage, NightshiftError } from '../../model/errors.ts'
import type { StoredTemplate } from '../../server/service/records.ts'
import { resolveOutput } from '../../fs/ownership.ts'
import { revokeApproval } from '../approval/store.ts'

/** Never writes over a file that somebody may have changed. */
export async function createTemplateFile(path: string, template: object): Promise<string> {
  const file = await open(resolveOutput(path), 'wx').catch((error: unknown) => {
    if (error instanceof NightshiftError) throw error
    const isThere = (error as NodeJS.ErrnoException).code === 'EEXIST'
    throw new NightshiftError('NS_E_USAGE', isThere ? `${path} exists already` : errorMessage(error), {
      remedy: 'choose another file with --out'
    })
  })
  try {
    await file.writeFile(`${JSON.stringify(template, undefined, 2)}\n`)
  } finally {
    await file.close()
  }
  return path
}

export async function fetchTemplate(client: ApiClient, id: string): Promise<StoredTemplate> {
  return await client.get<StoredTemplate>(`/v1/dev/templates/${encodeURIComponent(id)}`)
}

/**
 * No other fields, as the coordinator may be anybody's and suggests the name of the file: an image.json would be the
 * recipe of the app beside it, and npm runs the scripts of a package.json.
 */
const IN_FILES = new Set(Object.keys(TemplateSchema.properties))

export async function pullTemplate(client: ApiClient, id: string, file: string): Promise<void> {
  const fields = Object.entries(await fetchTemplate(client, id)).filter(
    ([name, value]) => value !== null && IN_FILES.has(name)
  )
  // one that is there stays, and so does the trust in it
  if (!existsSync(file)) await revokeApproval(file)
  await createTemplateFile(file, { ...Object.fromEntries(fields), id })
}
