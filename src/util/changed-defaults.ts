/** Defaults of a node that changed after a release. Only the adapters in compat/ set them, before the node starts. */
export const changedDefaults = {
  /** HTTP requests obey the proxy variables */
  usesProxyVariables: true,
  /** `USER_CACHE_DIR` outlasts a task on own machines */
  keepsUserCaches: true,
  /** tiles of an 8-bit grey image stay grey, rather than becoming RGB */
  keepsGreyTiles: true
}
