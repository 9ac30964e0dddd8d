/** Lets a repeated operation report only the first of consecutive failures. */
export class FailureStreak {
  #isFailing = false

  succeeded(): void {
    this.#isFailing = false
  }

  failed(report: () => void): void {
    if (!this.#isFailing) report()
    this.#isFailing = true
  }
}
