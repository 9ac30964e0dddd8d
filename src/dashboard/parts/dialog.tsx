import { Button, type ButtonProps, Modal, Stack } from '@mantine/core'
import { useDisclosure } from '@mantine/hooks'
import type { ReactNode } from 'react'
import { Form } from './form.tsx'

interface DialogButtonProps extends Omit<ButtonProps, 'children'> {
  readonly label: string
  /** dialog content, remounted on each open */
  readonly children: (close: () => void) => ReactNode
}

export function DialogButton({ label, children, ...button }: DialogButtonProps) {
  const [isOpen, { open, close }] = useDisclosure()
  return (
    <>
      <Button {...button} onClick={open}>
        {label}
      </Button>
      <Modal opened={isOpen} onClose={close} title={label} size="lg">
        {isOpen && children(close)}
      </Modal>
    </>
  )
}

interface DialogFormProps {
  /** submit button label */
  readonly verb: string
  readonly isReady: boolean
  readonly onSend: () => Promise<void>
  readonly children: ReactNode
}

export function DialogForm({ verb, isReady, onSend, children }: DialogFormProps) {
  return (
    <Form onSend={onSend}>
      <Stack>
        {children}
        <Button type="submit" disabled={!isReady}>
          {verb}
        </Button>
      </Stack>
    </Form>
  )
}
