import { CloseButton, Group, Text } from '@mantine/core'
import { FileUp } from 'lucide-react'
import { type ReactNode, useState } from 'react'
import { bytes, countOf } from '../format.ts'
import { MutedText } from './states.tsx'

interface DropAreaProps {
  readonly icon: ReactNode
  readonly label: string
  readonly onDrop: (dropped: DataTransfer) => void
  /** the file input */
  readonly children: ReactNode
}

/** A drop zone that also opens the file picker by click or keyboard. */
export function DropArea({ icon, label, onDrop, children }: DropAreaProps) {
  const [isOver, setIsOver] = useState(false)
  return (
    <label
      className="drop"
      data-over={isOver}
      onDragOver={event => {
        event.preventDefault()
        setIsOver(true)
      }}
      onDragLeave={() => setIsOver(false)}
      onDrop={event => {
        event.preventDefault()
        setIsOver(false)
        onDrop(event.dataTransfer)
      }}
    >
      {icon}
      <Text fw={550} mt={6}>
        {label}
      </Text>
      <MutedText>or click to browse</MutedText>
      {children}
    </label>
  )
}

interface DropFilesProps {
  readonly label?: string
  readonly files: readonly Pick<File, 'name' | 'size'>[]
  readonly onChange: (files: readonly File[]) => void
}

export function DropFiles({ label = 'Drop the input here', files, onChange }: DropFilesProps) {
  if (files.length === 0)
    return (
      <DropArea icon={<FileUp size={22} aria-hidden />} label={label} onDrop={dropped => onChange([...dropped.files])}>
        <input
          type="file"
          multiple
          className="hidden-input"
          aria-label={label}
          onChange={event => onChange([...(event.currentTarget.files ?? [])])}
        />
      </DropArea>
    )
  return (
    <Group className="panel" py="sm" justify="space-between" wrap="nowrap">
      <Text size="sm" fw={550} style={{ overflowWrap: 'anywhere' }}>
        {files.length === 1 ? files[0]?.name : countOf(files.length, 'file')}{' '}
        <Text span c="dimmed" size="sm">
          {bytes(files.reduce((sum, { size }) => sum + size, 0))}
        </Text>
      </Text>
      <CloseButton aria-label="Remove files" onClick={() => onChange([])} />
    </Group>
  )
}
