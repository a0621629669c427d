/**
 * Makes a double click on a button or link act once. The first click often changes the page, so the
 * second one would land on something that the user never aimed at. Selecting a word still works.
 */
export function ignoreRepeatedClicks(): void {
  const ignore = (event: MouseEvent) => {
    const isControl = (event.target as Element).closest('button, a, summary, [type=range]') !== null
    if (event.detail < 2 || !isControl) return
    event.preventDefault()
    event.stopPropagation()
  }
  // `mousedown` would move the focus or the time slider.
  addEventListener('mousedown', ignore, { capture: true })
  addEventListener('click', ignore, { capture: true })
}
