/** Read here rather than in compat/, so that it also holds for programs that use the library. */
const isRelease03 = /^0\.3(\.0)?$/.test(process.env['NIGHTSHIFT_COMPAT'] ?? '')

/** Defaults that changed after a release. Only the adapters in compat/ change them, when the process starts. */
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
  appendsToLogs: true,
  /** `map` starts commands before its standard input has ended */
  streamsInput: !isRelease03,
  /** SIGHUP ends neither `map` nor a command without a terminal */
  survivesHangup: !isRelease03,
  /** commands that changed one file run again in turn, rather than each keeping its own version */
  rerunsConflicts: !isRelease03
}
