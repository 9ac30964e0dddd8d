import { Type } from '@sinclair/typebox'
import { MAX_ABOUT_CHARS, MAX_NEWS_CHARS, MAX_TITLE_CHARS, type PageSettings } from '../../model/lab-page.ts'
import type { Service } from '../../service/service.ts'
import { ById, forAdmins, type Routes } from './common-schemas.ts'
import { closed } from '../../model/files.ts'

const About = Type.Object({ about: Type.String({ maxLength: MAX_ABOUT_CHARS, description: 'Markdown' }) }, closed)
const Title = Type.Object(
  { title: Type.Optional(Type.String({ maxLength: MAX_TITLE_CHARS, description: "default: the app's name" })) },
  closed
)
const News = Type.Object({ text: Type.String({ maxLength: MAX_NEWS_CHARS }) }, closed)
const sha256 = Type.String({ pattern: '^[0-9a-f]{64}$', description: 'as PUT /content has answered' })
const Picture = Type.Object({ sha256, title: Type.Optional(Type.String({ maxLength: MAX_TITLE_CHARS })) }, closed)
const Download = Type.Object({ sha256, name: Type.String(), url: Type.Optional(Type.String()) }, closed)

export interface PageStatus extends PageSettings {
  /** absent while no invitation for the web is valid */
  readonly link?: string | undefined
}

/** What the lab's public page shows. Every route answers with the settings. */
export function pageSettingsRoutes(server: Routes, { page, invitations }: Service): void {
  const status = (): PageStatus => ({ link: invitations.forWeb()[0]?.link, ...page.settings })
  const after = async (change: Promise<void>): Promise<PageStatus> => await change.then(status)
  server.get('/page', forAdmins('The settings of the public page'), async () => status())
  server.put(
    '/page/about',
    forAdmins('Describe the lab on the public page', { body: About }),
    async ({ body }) => await after(page.setAbout(body.about))
  )
  server.put(
    '/page/jobs/:id',
    forAdmins("Show a job's progress on the public page", { params: ById, body: Title }),
    async ({ user, params, body }) => await after(page.showJob(user, params.id, body.title))
  )
  server.delete(
    '/page/jobs/:id',
    forAdmins('Take a job off the public page', { params: ById }),
    async ({ user, params }) => await after(page.removeJob(user, params.id))
  )
  server.delete(
    '/page/names/:id',
    forAdmins("Erase a volunteer's or a team's name", { params: ById }),
    async ({ params }) => await after(page.erase(params.id))
  )
  server.post(
    '/page/news',
    forAdmins('Add dated news to the public page', { body: News }),
    async ({ body }) => await after(page.addNews(body.text))
  )
  server.delete(
    '/page/news/:id',
    forAdmins('Remove news by its position; 1 is the newest', { params: ById }),
    async ({ params }) => await after(page.removeNews(params.id))
  )
  server.put(
    '/page/picture',
    forAdmins('Show a picture on the public page', { body: Picture }),
    async ({ body }) => await after(page.setPicture(body.sha256, body.title))
  )
  server.put(
    '/page/download',
    forAdmins('Offer a bundle on the public page', { body: Download }),
    async ({ body }) => await after(page.setDownload(body))
  )
  for (const what of ['picture', 'download'] as const)
    server.delete(
      `/page/${what}`,
      forAdmins(`Take the ${what} off the public page`),
      async () => await after(page.remove(what))
    )
  for (const [method, isIn] of [
    ['PUT', true],
    ['DELETE', false]
  ] as const) {
    server.route({
      method,
      url: '/page/hidden/:id',
      ...forAdmins(isIn ? 'Leave a name out of the rankings' : 'Rank a name again', { params: ById }),
      handler: async ({ params }) => await after(page.setHidden(params.id, isIn))
    })
    server.route({
      method,
      url: '/page/allowed/:id',
      ...forAdmins(isIn ? 'Let a room of computers lend from one IP address' : 'Give an IP address the usual limits', {
        params: ById
      }),
      handler: async ({ params }) => await after(page.setAllowed(params.id, isIn))
    })
  }
}
