// Generated from control.proto by "npm run proto".
export * from './generated/control.js'
