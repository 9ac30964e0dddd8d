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

export function countText(count: number): string {
  return count.toLocaleString('en')
}

export function hoursText(hours: number): string {
  if (hours >= 100) return `${countText(Math.round(hours))} h`
  if (hours >= 1) return `${hours.toFixed(1)} h`
  return hours >= 1 / 60 ? `${Math.floor(hours * 60)} min` : `${Math.floor(hours * 3600)} s`
}
