/** The element of index.html with this id. */
export function byId<T extends HTMLElement = HTMLElement>(id: string): T {
  return document.getElementById(id) as T
}

/** Strings become text nodes, so names cannot carry markup. */
export function element<Tag extends keyof HTMLElementTagNameMap>(
  tag: Tag,
  ...children: readonly (Node | string)[]
): HTMLElementTagNameMap[Tag] {
  const made = document.createElement(tag)
  made.append(...children)
  return made
}

/** Replaces the children, and hides the element if there are none. */
export function setChildren(parent: HTMLElement, children: readonly Node[], toHide = parent): void {
  parent.replaceChildren(...children)
  toHide.hidden = children.length === 0
}

/** Leaves an unchanged text alone: rewriting it would clear a selection, and make screen readers repeat it. */
export function setText(target: HTMLElement, text: string): void {
  if (target.textContent !== text) target.textContent = text
}

export function figure(value: string, label: string): HTMLElement {
  return element('div', element('dt', label), element('dd', value))
}

/** A list item with a bar. Where `max` is 0, the bar is empty. */
export function progressItem(title: HTMLElement, amount: string, value: number, max: number): HTMLElement {
  const bar = Object.assign(element('progress'), { max: Math.max(1, max), value })
  bar.setAttribute('aria-label', title.textContent)
  return element('li', element('p', title, element('span', amount)), bar)
}

/** Fills a figure that has an image and a caption, or hides it. */
export function setPicture(id: string, url: string | undefined, caption: string): void {
  const [image, label] = byId(id).children as unknown as [HTMLImageElement, HTMLElement]
  byId(id).hidden = url === undefined
  if (url !== undefined && image.getAttribute('src') !== url) image.src = url
  setText(label, caption)
}

export function megabytes(bytes: number): string {
  return `${(bytes / 1e6).toFixed(bytes < 1e7 ? 1 : 0)} MB`
}

export function countText(count: number): string {
  return count.toLocaleString('en')
}

export function hoursText(hours: number): string {
  if (hours >= 100) return `${countText(Math.round(hours))} h`
  if (hours >= 1) return `${hours.toFixed(1)} h`
  return hours >= 1 / 60 ? `${Math.floor(hours * 60)} min` : `${Math.floor(hours * 3600)} s`
}
