/** What programs can rely on: for each command, route or type, its flags, fields or members. */
export type Surface = ReadonlyMap<string, readonly string[]>
