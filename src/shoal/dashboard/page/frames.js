// Whatever changes before the next frame is drawn together.

let drawPage = () => {};
let isDue = false;

export function drawWith(draw) {
  drawPage = draw;
}

export function redraw() {
  if (isDue) return;
  isDue = true;
  requestAnimationFrame(() => { isDue = false; drawPage(); });
}
