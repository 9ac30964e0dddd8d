import { slug } from 'github-slugger'
import { defineConfig } from 'vitepress'
import { SECTIONS, sitePathOf } from '../contents.mjs'

const sidebar = Object.entries(SECTIONS).map(([text, groups]) => ({
  text,
  items: Object.entries(groups).flatMap(([group, pages], _, all) => {
    const items = Object.entries(pages).map(([path, title]) => ({ text: title, link: `/${sitePathOf(path)}` }))
    return all.length === 1 ? items : [{ text: group, items, collapsed: group !== 'Start' }]
  })
}))

/** VitePress styles only fenced code, and the pages indent theirs. */
function fenceIndentedCode(md) {
  md.core.ruler.push('fence-indented-code', ({ tokens }) => {
    for (const token of tokens) if (token.type === 'code_block') token.type = 'fence'
  })
}

export default defineConfig({
  title: 'Nightshift',
  description: 'Puts spare machines on the night shift: a peer-to-peer network for batch work.',
  base: process.env.SITE_BASE ?? '/',
  srcDir: 'pages',
  outDir: 'dist',
  head: [['link', { rel: 'icon', href: `${process.env.SITE_BASE ?? '/'}icon.svg` }]],
  // build.mjs checks all links, with their anchors, and allows examples such as http://localhost.
  ignoreDeadLinks: true,
  // The pages are written for a Git host: its anchors, and no meaning for braces or angle brackets.
  markdown: {
    anchor: { slugify: slug },
    attrs: { disable: true },
    html: false,
    linkify: false,
    config: fenceIndentedCode
  },
  themeConfig: {
    logo: { src: '/icon.svg', alt: '' },
    search: { provider: 'local' },
    outline: [2, 3],
    nav: [
      { text: 'Tutorial', link: '/docs/tutorial' },
      { text: 'Commands', link: '/docs/cli' },
      { text: 'Changelog', link: '/CHANGELOG' }
    ],
    sidebar
  }
})
