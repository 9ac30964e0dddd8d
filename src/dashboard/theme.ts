import { createTheme, Drawer, type MantineColorsTuple, Modal } from '@mantine/core'

/** The accent colour, for links, buttons and running work. */
const iris: MantineColorsTuple = [
  '#f1f1fd',
  '#e2e2fa',
  '#c6c5f5',
  '#a7a5ee',
  '#8f8ce8',
  '#7673e0',
  '#6461d8',
  '#5552cc',
  '#4a47c4',
  '#3b389f'
]

/** The dark palette, from text to background, tinted like the surfaces in style.css. */
const dark: MantineColorsTuple = [
  '#ececf4',
  '#c9c9d8',
  '#a3a3b8',
  '#8b8ba1',
  '#3a3a4d',
  '#2f2f40',
  '#22222e',
  '#1a1a24',
  '#14141c',
  '#0f0f15'
]

/** Labels the close icon for screen readers. */
const closable = { defaultProps: { closeButtonProps: { 'aria-label': 'Close' } } }

export const theme = createTheme({
  primaryColor: 'iris',
  colors: { iris, dark },
  primaryShade: { light: 8, dark: 6 },
  autoContrast: true,
  luminanceThreshold: 0.3,
  fontFamily: "'Inter Variable', system-ui, sans-serif",
  fontFamilyMonospace: "ui-monospace, 'SF Mono', Menlo, Consolas, 'DejaVu Sans Mono', monospace",
  headings: { fontWeight: '620', sizes: { h1: { fontSize: '1.5rem' }, h2: { fontSize: '1.0625rem' } } },
  defaultRadius: 'md',
  cursorType: 'pointer',
  respectReducedMotion: true,
  components: { Modal: Modal.extend(closable), Drawer: Drawer.extend(closable) }
})
