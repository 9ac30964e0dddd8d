import { Button, PasswordInput, Stack, Title } from '@mantine/core'
import { useState } from 'react'
import { role, signIn } from '../connection.ts'
import { Command } from '../parts/command.tsx'
import { Brand } from '../parts/shell.tsx'
import { FailureNotice, MutedText } from '../parts/states.tsx'
import { Form } from '../parts/form.tsx'

/** @param problem why the sign-in link failed */
export function SignIn({ problem, onSignedIn }: { problem?: unknown; onSignedIn: () => void }) {
  const [apiKey, setApiKey] = useState('')
  const [error, setError] = useState(problem)
  const [isSubmitting, setIsSubmitting] = useState(false)
  const submit = async (): Promise<void> => {
    setIsSubmitting(true)
    await signIn({ apiKey }).then(onSignedIn, setError)
    setIsSubmitting(false)
  }
  return (
    <main className="sign-in">
      <Stack gap="lg" className="panel" p={28}>
        <Brand />
        <div>
          <Title order={1} size="h3">
            Sign in
          </Title>
          <MutedText mt={4}>
            On the machine where this {role} runs, this command opens the dashboard and signs you in:
          </MutedText>
        </div>
        <Command text={role === 'worker' ? 'nightshift open --worker' : 'nightshift open'} />
        {role === 'coordinator' && (
          <Form onSend={submit}>
            <Stack gap="sm">
              <PasswordInput
                label="Or use an API key"
                description="It begins with ns_ and comes from the person who runs this coordinator"
                autoComplete="current-password"
                value={apiKey}
                onChange={event => setApiKey(event.currentTarget.value)}
              />
              <Button type="submit" loading={isSubmitting} disabled={apiKey.trim() === ''}>
                Sign in
              </Button>
            </Stack>
          </Form>
        )}
        {error !== undefined && <FailureNotice error={error} />}
      </Stack>
    </main>
  )
}
