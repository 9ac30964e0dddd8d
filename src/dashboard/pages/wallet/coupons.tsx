import { Button, Group, Stack, TextInput } from '@mantine/core'
import { Ticket } from 'lucide-react'
import { useState } from 'react'
import type { CouponView } from '../../../api/routes/wallet.ts'
import { useApiQuery } from '../../data.ts'
import { act } from '../../parts/act.ts'
import { Command } from '../../parts/command.tsx'
import { DialogButton, DialogForm } from '../../parts/dialog.tsx'
import { DataTable } from '../../parts/data-table.tsx'
import { Panel } from '../../parts/shell.tsx'
import { QueryView, MutedText } from '../../parts/states.tsx'
import { byc, moment } from '../../format.ts'
import { AMOUNT_RULES, decimalText } from '../../number-text.ts'
import { NumberField } from '../../parts/number-field.tsx'
import { Form } from '../../parts/form.tsx'
import { quoted } from '../../../model/shell-word.ts'

export function RedeemButton() {
  return (
    <DialogButton label="Redeem a coupon" variant="default" leftSection={<Ticket size={16} />}>
      {close => <Redeem onDone={close} />}
    </DialogButton>
  )
}

function Redeem({ onDone }: { onDone: () => void }) {
  const [couponCode, setCode] = useState('')
  const redeem = async (): Promise<void> => {
    const got = await act('POST', '/v1/wallet/redeem_coupon', 'Coupon redeemed', { couponCode })
    if (got !== undefined) onDone()
  }
  return (
    <DialogForm verb="Redeem" isReady={couponCode !== ''} onSend={redeem}>
      <TextInput
        label="Code"
        data-autofocus
        required
        value={couponCode}
        onChange={event => setCode(event.currentTarget.value.trim())}
      />
      <Command
        label="CLI equivalent"
        text={`echo ${quoted(couponCode === '' ? 'CODE' : couponCode)} | nightshift wallet coupon redeem -`}
      />
    </DialogForm>
  )
}

/** Coupon management for administrators. A code is shown only once. */
export function CouponsPanel() {
  const coupons = useApiQuery<{ coupons: readonly CouponView[] }>('/v1/wallet/coupons')
  const [amount, setAmount] = useState<number | undefined>(100)
  const [code, setCode] = useState<string>()
  const make = async (): Promise<void> => {
    const made = await act<{ code: string }>('POST', '/v1/wallet/coupons', '', { amount: decimalText(amount ?? 0) })
    setCode(made?.code)
  }
  return (
    <Panel title="Coupons">
      <Stack>
        <MutedText>A coupon gives new ByteChips to the first person who redeems it here.</MutedText>
        <Form onSend={make}>
          <Group align="flex-end">
            <NumberField
              label="ByteChips"
              isRequired
              {...AMOUNT_RULES}
              min={1}
              value={amount}
              onChange={setAmount}
              w={160}
            />
            <Button type="submit" variant="default">
              Create a coupon
            </Button>
          </Group>
        </Form>
        {code !== undefined && <Command label="Coupon code (shown only once)" text={code} />}
        <QueryView of={coupons}>
          {({ coupons: all }) => (
            <DataTable
              label="Coupons"
              empty={null}
              rows={all}
              idOf={({ id }) => id}
              columns={[
                { title: 'Prefix', show: ({ id }) => <code>{id}</code> },
                { title: 'Created', isExtra: true, show: ({ createdAt }) => moment(createdAt ?? 0) },
                {
                  title: 'Redeemed',
                  show: ({ redeemedBy, redeemedAt }) =>
                    redeemedBy === null ? 'not yet' : `by ${redeemedBy}, ${moment(redeemedAt ?? 0)}`
                },
                { title: 'Amount', isNumber: true, show: ({ amount: worth }) => byc(worth) }
              ]}
            />
          )}
        </QueryView>
      </Stack>
    </Panel>
  )
}
