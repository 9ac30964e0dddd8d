// Generated from blob.proto by "npm run proto".
export * from './generated/blob.js'
