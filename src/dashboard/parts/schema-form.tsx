import { Checkbox, JsonInput, Select, Stack, TextInput } from '@mantine/core'
import { useState } from 'react'
import type { JsonSchema } from '../data.ts'
import { AMOUNT_RULES, decimalText } from '../number-text.ts'
import { useFieldProblem } from './form.tsx'
import { NumberField } from './number-field.tsx'

export type Values = Readonly<Record<string, unknown>>

interface SchemaFormProps {
  readonly schema: JsonSchema | undefined
  readonly values: Values
  readonly onChange: (values: Values) => void
}

/** A form for the parameters that a schema.json describes. Fields that are left empty keep their default. */
export function SchemaForm({ schema, values, onChange }: SchemaFormProps) {
  const fields = Object.entries(schema?.properties ?? {})
  if (fields.length === 0) return null
  return (
    <Stack gap="sm">
      {fields.map(([name, field]) => (
        <Field
          key={name}
          name={name}
          schema={field}
          isRequired={schema?.required?.includes(name) === true}
          value={values[name]}
          onChange={value => {
            const { [name]: _, ...rest } = values
            onChange(value === undefined ? rest : { ...rest, [name]: value })
          }}
        />
      ))}
    </Stack>
  )
}

interface FieldProps {
  readonly name: string
  readonly schema: JsonSchema
  readonly isRequired: boolean
  readonly value: unknown
  readonly onChange: (value: unknown) => void
}

function Field({ name, schema, isRequired, value, onChange }: FieldProps) {
  const common = {
    label: schema.title ?? humanize(name),
    description: schema.description,
    withAsterisk: isRequired,
    placeholder: schema.default === undefined ? undefined : displayValue(schema.default)
  }
  const types = [schema.type ?? schema.anyOf?.map(({ type }) => type ?? '') ?? []].flat(2)
  const choices = schema.enum ?? choicesOf(schema)
  if (choices !== undefined)
    return (
      <Select
        {...common}
        clearable
        data={choices.map(displayValue)}
        value={value === undefined ? null : displayValue(value)}
        onChange={text => onChange(choices.find(choice => displayValue(choice) === text))}
      />
    )
  if (types.includes('boolean'))
    return (
      <Checkbox
        label={common.label}
        description={common.description}
        checked={(value ?? schema.default) === true}
        onChange={event => onChange(event.currentTarget.checked)}
      />
    )
  if (schema.format === 'amount')
    return (
      <NumberField
        {...common}
        {...AMOUNT_RULES}
        value={value === undefined ? undefined : Number(value)}
        onChange={amount => onChange(amount === undefined ? undefined : decimalText(amount))}
      />
    )
  if (!types.includes('string') && (types.includes('integer') || types.includes('number')))
    return (
      <NumberField
        {...common}
        isInteger={!types.includes('number')}
        min={schema.minimum}
        max={schema.maximum}
        value={typeof value === 'number' ? value : undefined}
        onChange={onChange}
      />
    )
  if (!types.includes('string')) return <JsonField {...common} value={value} onChange={onChange} />
  return (
    <TextInput
      {...common}
      value={value === undefined ? '' : displayValue(value)}
      onChange={event => onChange(event.currentTarget.value === '' ? undefined : event.currentTarget.value)}
    />
  )
}

/** Edits arrays and objects as JSON. Invalid text stays in the field, and keeps its form from being sent. */
function JsonField({ value, onChange, ...common }: Omit<FieldProps, 'name' | 'schema' | 'isRequired'> & object) {
  const [text, setText] = useState(value === undefined ? '' : JSON.stringify(value))
  const [problem, setProblem] = useState<string>()
  const ref = useFieldProblem<HTMLTextAreaElement>(problem)
  return (
    <JsonInput
      ref={ref}
      {...common}
      autosize
      minRows={1}
      maxRows={8}
      error={problem}
      value={text}
      onChange={next => {
        setText(next)
        try {
          onChange(next.trim() === '' ? undefined : JSON.parse(next))
          setProblem(undefined)
        } catch {
          setProblem('Enter valid JSON.')
        }
      }}
    />
  )
}

const displayValue = (value: unknown): string => (typeof value === 'string' ? value : JSON.stringify(value))

/** The values of an `anyOf` of constants. */
function choicesOf({ anyOf }: JsonSchema): readonly unknown[] | undefined {
  const values = anyOf?.map(option => option.const)
  return values === undefined || values.includes(undefined) ? undefined : values
}

/** `maxRows` and `max_rows` become "Max rows". */
function humanize(name: string): string {
  const words = name
    .replace(/([a-z])([A-Z])/g, '$1 $2')
    .replaceAll(/[_-]/g, ' ')
    .toLowerCase()
  return words.slice(0, 1).toUpperCase() + words.slice(1)
}
