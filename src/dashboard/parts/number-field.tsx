import { TextInput, type TextInputProps } from '@mantine/core'
import { useState } from 'react'
import { type NumberRules, readNumber } from '../number-text.ts'
import { useFieldProblem } from './form.tsx'

interface NumberFieldProps extends NumberRules, Omit<TextInputProps, 'value' | 'onChange' | 'min' | 'max'> {
  readonly value: number | undefined
  /** Called only for text that can be saved. Other text keeps the enclosing `Form` from being sent. */
  readonly onChange: (value: number | undefined) => void
}

/** Keeps the text as it is typed, so that what is saved is what is shown. */
export function NumberField(props: NumberFieldProps) {
  const { value, onChange, min, max, isInteger, maxDecimals, isRequired, ...input } = props
  const rules = { min, max, isInteger, maxDecimals, isRequired }
  const [typed, setTyped] = useState<{ readonly text: string; readonly value: number | undefined }>()
  const isTyped = typed !== undefined && typed.value === value
  const text = isTyped ? typed.text : String(value ?? '')
  const problem = isTyped ? readNumber(text, rules).problem : undefined
  const ref = useFieldProblem<HTMLInputElement>(problem)
  return (
    <TextInput
      {...input}
      ref={ref}
      // a phone's decimal keypad has no minus sign
      inputMode={min !== undefined && min >= 0 ? 'decimal' : 'text'}
      autoComplete="off"
      value={text}
      error={problem}
      onChange={({ currentTarget: { value: next } }) => {
        const reading = readNumber(next, rules)
        const isValid = reading.problem === undefined
        setTyped({ text: next, value: isValid ? reading.value : value })
        if (isValid) onChange(reading.value)
      }}
    />
  )
}
