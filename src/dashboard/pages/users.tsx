import { Button, Drawer, Group, Select, Stack, TextInput } from '@mantine/core'
import { UserPlus } from 'lucide-react'
import { useState } from 'react'
import type { UserView } from '../../api/routes/accounts.ts'
import { useApiQuery } from '../data.ts'
import { act } from '../parts/act.ts'
import { Bars, lastMonths } from '../parts/bars.tsx'
import { DialogButton, DialogForm } from '../parts/dialog.tsx'
import { State } from '../parts/job-state.tsx'
import { type Column, DataTable } from '../parts/data-table.tsx'
import { PageHead, Panel, Section } from '../parts/shell.tsx'
import { QueryView, MutedText } from '../parts/states.tsx'
import { byc, chips, since } from '../format.ts'
import { NewKeyNotice, KeyList } from './keys.tsx'
import { Form } from '../parts/form.tsx'
import { AMOUNT_RULES, decimalText } from '../number-text.ts'
import { NameField } from '../parts/name-field.tsx'
import { NumberField } from '../parts/number-field.tsx'

const thisMonth = (): string => new Date().toISOString().slice(0, 7)
const isAdmin = ({ role }: UserView): boolean => role === 'ROLE_ADMIN'
const nameOf = ({ id, displayName }: UserView): string => (id === 'local' ? 'You, the owner' : displayName)

export function PeoplePage() {
  const people = useApiQuery<{ users: readonly UserView[] }>('/v1/auth/users', 10_000)
  const [shown, setShown] = useState<string>()
  const opened = people.data?.users.find(({ id }) => id === shown)
  const columns: readonly Column<UserView>[] = [
    {
      title: 'Name',
      show: user => (
        <button type="button" className="row-name plain" onClick={() => setShown(user.id)}>
          {nameOf(user)}
        </button>
      )
    },
    {
      title: 'Role',
      show: user => (user.disabled ? <State tone="bad">Disabled</State> : isAdmin(user) ? 'Administrator' : 'Member'),
      width: 190,
      isExtra: true
    },
    { title: 'This month', isNumber: true, show: ({ spent }) => byc(spent[thisMonth()] ?? 0) },
    {
      title: 'Monthly limit',
      isNumber: true,
      show: ({ monthlyLimit }) => (monthlyLimit === null ? 'none' : byc(monthlyLimit))
    },
    {
      title: 'Last sign-in',
      isNumber: true,
      isExtra: true,
      show: ({ id, lastLogin }) => (id !== 'local' && lastLogin === null ? 'never' : since(lastLogin))
    }
  ]
  return (
    <>
      <PageHead
        title="Users"
        about="Who may use this coordinator, and how much"
        commands={{
          'All users': 'nightshift user list',
          'Add a user': 'nightshift user add ada --monthly-limit 100',
          'Create their API key': 'nightshift key create laptop --user ada'
        }}
      >
        <DialogButton label="Add a user" leftSection={<UserPlus size={16} />}>
          {close => <NewUser onDone={close} />}
        </DialogButton>
      </PageHead>
      <Panel>
        <QueryView of={people}>
          {({ users }) => (
            <DataTable
              label="Users"
              rows={users}
              columns={columns}
              idOf={({ id }) => id}
              onOpen={({ id }) => setShown(id)}
            />
          )}
        </QueryView>
        <Drawer
          opened={opened !== undefined}
          onClose={() => setShown(undefined)}
          position="right"
          size="lg"
          title={opened === undefined ? '' : nameOf(opened)}
        >
          {opened !== undefined && <UserDetails key={opened.id} user={opened} />}
        </Drawer>
      </Panel>
    </>
  )
}

function UserDetails({ user }: { user: UserView }) {
  const path = `/v1/auth/users/${user.id}`
  return (
    <Stack gap="xl">
      <Section title="Spending, in BYC">
        {Object.keys(user.spent).length === 0 ? (
          <MutedText>Nothing so far.</MutedText>
        ) : (
          <Bars label="Cost by month" bars={lastMonths(6, month => Number(user.spent[month] ?? 0))} format={chips} />
        )}
      </Section>
      <AmountForm
        label="Monthly limit"
        description="ByteChips; empty means none"
        first={user.monthlyLimit}
        verb="Set"
        onSend={limit => act('PATCH', path, 'The limit was changed', { monthlyLimit: limit })}
      />
      <AmountForm
        label="Top up account"
        description="New ByteChips, which they can spend here"
        first="100"
        verb="Top up"
        onSend={amount =>
          act('POST', '/v1/wallet/topup', `${nameOf(user)} got ${byc(amount ?? 0)}`, { amount, userId: user.id })
        }
      />
      <Section title="Keys">
        <KeyList userId={user.id} />
      </Section>
      {user.id !== 'local' && (
        <Button
          variant="default"
          onClick={() =>
            void act('PATCH', path, user.disabled ? `${nameOf(user)} was enabled` : `${nameOf(user)} was disabled`, {
              disabled: !user.disabled
            })
          }
        >
          {user.disabled ? 'Enable user' : 'Disable user'}
        </Button>
      )}
    </Stack>
  )
}

interface AmountFormProps {
  readonly label: string
  readonly description: string
  readonly first: string | null
  readonly verb: string
  readonly onSend: (amount: string | null) => unknown
}

function AmountForm({ label, description, first, verb, onSend }: AmountFormProps) {
  const [amount, setAmount] = useState(first === null ? undefined : Number(first))
  return (
    <Form onSend={() => onSend(amount === undefined ? null : decimalText(amount))}>
      <Group align="flex-end">
        <NumberField
          label={label}
          description={description}
          {...AMOUNT_RULES}
          value={amount}
          onChange={setAmount}
          flex={1}
        />
        <Button type="submit" variant="default">
          {verb}
        </Button>
      </Group>
    </Form>
  )
}

function NewUser({ onDone }: { onDone: () => void }) {
  const [name, setName] = useState('')
  const [role, setRole] = useState<string | null>('member')
  const [limit, setLimit] = useState<number | undefined>(100)
  const [key, setKey] = useState<string>()
  const [typedId, setTypedId] = useState<string>()
  const id =
    typedId ??
    name
      .toLowerCase()
      .normalize('NFKD')
      .replaceAll(/[^a-z0-9]+/g, '-')
      .replaceAll(/^-|-$/g, '')
  const add = async (): Promise<void> => {
    const status = await act<{ isUnisolated: boolean }>('GET', '/v1/computing/status', '')
    // Ask now: the new user's jobs will run without approval.
    const why = `This coordinator cannot isolate apps: jobs of ${name} could do everything you can.`
    if (status === undefined || (status.isUnisolated && !confirm(`${why} Do you trust them as yourself?`))) return
    const monthlyLimit = limit === undefined ? null : decimalText(limit)
    const user = await act('POST', '/v1/auth/users', `${name} was added`, { id, name, role, monthlyLimit })
    if (user === undefined) return
    const made = await act<{ apiKey: string }>('POST', '/v1/auth/api_key', '', { name: 'first key', userId: id })
    setKey(made?.apiKey)
  }
  if (key !== undefined) return <NewKeyNotice name={name} apiKey={key} onDone={onDone} />
  return (
    <DialogForm verb="Add and create a key" isReady={id !== ''} onSend={add}>
      <TextInput
        label="Name"
        data-autofocus
        required
        value={name}
        onChange={event => setName(event.currentTarget.value)}
      />
      <NameField
        label="User id"
        pattern={/^[a-z0-9][a-z0-9._-]{0,63}$/}
        rule="Use up to 64 lower-case Latin letters, digits, dots and hyphens."
        value={id}
        error={name !== '' && id === '' ? 'Enter an id, since none follows from this name.' : undefined}
        onChange={setTypedId}
      />
      <Select
        label="Role"
        allowDeselect={false}
        data={[
          { value: 'member', label: 'Member' },
          { value: 'admin', label: 'Administrator' }
        ]}
        value={role}
        onChange={setRole}
      />
      <NumberField
        label="Monthly limit"
        description="ByteChips that their jobs may cost; empty means none"
        {...AMOUNT_RULES}
        value={limit}
        onChange={setLimit}
      />
    </DialogForm>
  )
}
