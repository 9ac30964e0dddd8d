// Job receipts of data format 1. Signatures and hashes are checked over the original text, the rest over these forms.

/** The statement with today's field names; a newer one is returned as it is. */
export function upgradeStatement(text: string): string {
  return text.replace(
    /"trustedRuns"(:\d+,"strikes":\d+,"checks":\{"batches":\d+,"audits":\d+,)"backtracked"/,
    '"referenceRuns"$1"revoked"'
  )
}

/** Format 1 ignored the secrets that a manifest lists, so they are not in the hash of its task specification. */
export function upgradeRecipe(text: string): string {
  const recipe = JSON.parse(text) as { app: { manifest: { platform_config: { secrets?: unknown } } } }
  delete recipe.app.manifest.platform_config.secrets
  return JSON.stringify(recipe)
}
