import { engineMain } from './program.ts'
import { merge, sorted } from './tables/assemblers.ts'
import { key, range, rows } from './tables/partitioners.ts'

// Cuts, sorts and merges tables with DuckDB. It moves values as text; what they mean is decided in ../values.

await engineMain({ rows, key, range, sorted, merge })
