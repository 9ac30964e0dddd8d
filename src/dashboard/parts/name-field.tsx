import { TextInput, type TextInputProps } from '@mantine/core'
import { useFieldProblem } from './form.tsx'

interface NameFieldProps extends Omit<TextInputProps, 'value' | 'onChange' | 'pattern'> {
  readonly value: string
  readonly onChange: (value: string) => void
  readonly pattern: RegExp
  /** the pattern as a sentence */
  readonly rule: string
}

/** A required identifier. One that breaks its rule keeps the enclosing `Form` from being sent. */
export function NameField({ value, onChange, pattern, rule, error, ...input }: NameFieldProps) {
  const problem = value === '' || pattern.test(value) ? undefined : rule
  const ref = useFieldProblem<HTMLInputElement>(problem)
  return (
    <TextInput
      {...input}
      ref={ref}
      required
      autoCapitalize="none"
      value={value}
      error={problem ?? error}
      onChange={event => onChange(event.currentTarget.value)}
    />
  )
}
