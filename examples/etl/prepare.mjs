import { mkdir, rm } from 'node:fs/promises'
import { join } from 'node:path'

/** Exports two weeks of the table as CSV. */
export async function prepare(dir, { DuckDBInstance }) {
  const all = join(dir, 'flights.parquet')
  await mkdir(join(dir, 'input'), { recursive: true })
  const database = await (await DuckDBInstance.create()).connect()
  await database.run(
    `copy (select * from '${all}' order by date, origin, destination, delay limit 230000) to '${join(dir, 'input/flights.csv')}' (header)`
  )
  database.closeSync()
  await rm(all)
}
