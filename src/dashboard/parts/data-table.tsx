import { useVirtualizer } from '@tanstack/react-virtual'
import { ArrowDown, ArrowUp, ChevronsUpDown } from 'lucide-react'
import { type ReactNode, useEffect, useRef } from 'react'
import { navigate } from 'wouter/use-browser-location'
import { Link } from 'wouter'

export interface Column<T> {
  readonly title: string
  readonly show: (row: T) => ReactNode
  /** right-aligned */
  readonly isNumber?: boolean
  /** hidden on narrow screens */
  readonly isExtra?: boolean
  readonly width?: string | number
  /** makes its header a sort button */
  readonly sortKey?: string
}

export interface SortOrder {
  readonly key: string
  readonly descending: boolean
}

export interface DataTableProps<T> {
  readonly label: string
  readonly rows: readonly T[]
  readonly columns: readonly Column<T>[]
  readonly idOf: (row: T) => string | number
  /** shown in place of a table without rows */
  readonly empty?: ReactNode
  /** target of a row click; the first column must have a link for keyboard users */
  readonly href?: (row: T) => string
  readonly onOpen?: (row: T) => void
  /** height of the scroll container in pixels; long tables always scroll */
  readonly height?: number
  /** the caller sorts and pages the rows; a change of either scrolls to the top */
  readonly order?: SortOrder
  readonly offset?: number
  readonly onSort?: (order: SortOrder) => void
}

/** Longer tables are virtualized. */
const VIRTUALIZE_THRESHOLD = 200
const ROW_PX = 45

export function DataTable<T>({ empty, ...table }: DataTableProps<T>) {
  return table.rows.length === 0 && empty !== undefined ? empty : <Rows {...table} />
}

function Rows<T>({ label, rows, columns, idOf, href, onOpen, height, ...sorting }: DataTableProps<T>) {
  const { order, offset, onSort } = sorting
  const box = useRef<HTMLDivElement>(null)
  useEffect(() => {
    box.current?.scrollTo({ top: 0 })
  }, [order, offset])
  const isLong = rows.length > VIRTUALIZE_THRESHOLD
  const virtual = useVirtualizer({
    count: rows.length,
    getScrollElement: () => box.current,
    estimateSize: () => ROW_PX,
    overscan: 12,
    enabled: isLong
  })
  const items = virtual.getVirtualItems()
  const first = isLong ? (items[0]?.index ?? 0) : 0
  const last = isLong ? (items.at(-1)?.index ?? -1) : rows.length - 1
  const open = (row: T): void => {
    if (onOpen !== undefined) onOpen(row)
    else if (href !== undefined) navigate(href(row))
  }
  const doesOpen = href !== undefined || onOpen !== undefined
  const table = (
    <table className="rows numbers" aria-label={label} aria-rowcount={rows.length + 1}>
      <thead>
        <tr>
          {columns.map(column => (
            <Header key={column.title} column={column} order={order} onSort={onSort} />
          ))}
        </tr>
      </thead>
      <tbody>
        <Gap px={first * ROW_PX} />
        {rows.slice(first, last + 1).map((row, i) => (
          <tr
            key={idOf(row)}
            aria-rowindex={first + i + 2}
            data-opens={doesOpen || undefined}
            onClick={event => {
              // Controls inside a row handle their own clicks.
              if (doesOpen && !(event.target as Element).closest('a, button, input, label')) open(row)
            }}
          >
            {columns.map(column => (
              <td key={column.title} className={classOf(column)}>
                {column.show(row)}
              </td>
            ))}
          </tr>
        ))}
        <Gap px={isLong ? (rows.length - 1 - last) * ROW_PX : 0} />
      </tbody>
    </table>
  )
  return isLong || height !== undefined ? (
    <div
      ref={box}
      className="scrolled"
      style={{ maxHeight: height ?? '70vh' }}
      tabIndex={0}
      role="group"
      aria-label={label}
    >
      {table}
    </div>
  ) : (
    table
  )
}

function Header<T>({ column, order, onSort }: { column: Column<T> } & Pick<DataTableProps<T>, 'order' | 'onSort'>) {
  const { title, sortKey: key, isNumber = false, width } = column
  const current = order?.key === key ? order : undefined
  const Icon = current === undefined ? ChevronsUpDown : current.descending ? ArrowDown : ArrowUp
  // Numeric columns sort descending first.
  const descending = current === undefined ? isNumber : !current.descending
  return (
    <th
      scope="col"
      className={classOf(column)}
      style={{ width }}
      aria-sort={current && (current.descending ? 'descending' : 'ascending')}
    >
      {key === undefined ? (
        title
      ) : (
        <button type="button" className="plain" onClick={() => onSort?.({ key, descending })}>
          {title}
          <Icon size={12} aria-hidden />
        </button>
      )}
    </th>
  )
}

const Gap = ({ px }: { px: number }) =>
  px > 0 ? (
    <tr aria-hidden>
      <td style={{ height: px, padding: 0, border: 0 }} />
    </tr>
  ) : null

const classOf = <T,>({ isNumber, isExtra }: Column<T>): string =>
  [isNumber === true ? 'right' : '', isExtra === true ? 'wide' : ''].join(' ').trim()

export const RowLink = (link: { href: string; title?: string; children: ReactNode }) => (
  <Link className="row-name" {...link} />
)
