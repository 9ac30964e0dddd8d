import { existsSync } from 'node:fs'
import { open } from 'node:fs/promises'
import type { ApiClient } from '../client/api-client.ts'
import { TemplateSchema } from '../../model/block.ts'
import { errorMessage, NightshiftError } from '../../model/errors.ts'
import type { StoredTemplate } from '../../service/records.ts'
import { resolveOutput } from '../../fs/ownership.ts'
import { revokeApproval } from '../approval/store.ts'

/** Never overwrites an existing file. */
export async function createTemplateFile(path: string, template: object): Promise<string> {
  const file = await open(resolveOutput(path), 'wx').catch((error: unknown) => {
    if (error instanceof NightshiftError) throw error
    const alreadyExists = (error as NodeJS.ErrnoException).code === 'EEXIST'
    throw new NightshiftError('NS_E_USAGE', alreadyExists ? `${path} exists already` : errorMessage(error), {
      remedy: 'choose another file with --out'
    })
  })
  await file.writeFile(`${JSON.stringify(template, undefined, 2)}\n`).finally(async () => await file.close())
  return path
}

export async function fetchTemplate(client: ApiClient, id: string): Promise<StoredTemplate> {
  return await client.get<StoredTemplate>(`/v1/dev/templates/${encodeURIComponent(id)}`)
}

/**
 * Only template fields are saved. An untrusted coordinator suggests the file name, and could otherwise plant an
 * image.json recipe or a package.json with scripts.
 */
const TEMPLATE_FIELDS = new Set(Object.keys(TemplateSchema.properties))

export async function pullTemplate(client: ApiClient, id: string, file: string): Promise<void> {
  const fields = Object.entries(await fetchTemplate(client, id)).filter(
    ([name, value]) => value !== null && TEMPLATE_FIELDS.has(name)
  )
  // An existing file is not overwritten, so it keeps its approval.
  if (!existsSync(file)) await revokeApproval(file)
  await createTemplateFile(file, { ...Object.fromEntries(fields), id })
}
