/** A double click presses one control. Its second click is dropped if another has appeared under the pointer. */
export function guardDoubleClicks() {
  let first: Element | null = null;
  function check(event: MouseEvent) {
    const control = event.target instanceof Element ? event.target.closest("button, a") : null;
    if (event.detail <= 1) first = control;
    else if (control && control !== first) {
      event.preventDefault();
      event.stopPropagation();
    }
  }
  addEventListener("click", check, { capture: true });
}
