/** Defaults that changed after a release. Only the adapters in compat/ set them, when the process starts. */
export const changedDefaults = {
  /** HTTP requests obey the proxy variables */
  usesProxyVariables: true,
  /** `USER_CACHE_DIR` outlasts a task on own machines */
  keepsUserCaches: true,
  /** tiles of an 8-bit grey image stay grey, rather than becoming RGB */
  keepsGreyTiles: true,
  /** an isolated command finds the caller's directories that it names */
  createsNamedDirectories: true,
  /** what an isolated command writes with `>>` is appended to the caller's file, rather than replacing it */
  appendsToLogs: true
}
