// The tab's one connection to the server. It brings the swarm's changes, and the log that the page has asked for.

const RETRY_MS = 1000;
// the server says something every two seconds
const SILENT_MS = 8000;

const listeners = [];
// null: it has been closed
let socket;
let heardAt = Date.now();
let isRefused = false;

export function listen(listener) {
  listeners.push(listener);
}

// What is sent without a connection is dropped. Each new one begins with the message `reload`.
export function send(message) {
  if (socket?.readyState === WebSocket.OPEN) socket.send(JSON.stringify(message));
}

// When the server was last heard, if it has gone or hangs.
export function lostSince() {
  return socket === null || Date.now() - heardAt > SILENT_MS ? heardAt : null;
}

// Whether another dashboard has the port now, which doesn't know this tab.
export const isSignedOut = () => isRefused;

// A WebSocket doesn't tell why it was closed.
async function askWhy() {
  isRefused = await fetch("/page/icon.svg", { cache: "no-store" }).then((response) => response.status === 401, () => false);
}

export function connect() {
  const opened = new WebSocket(`ws://${location.host}/data/stream`);
  opened.onopen = () => { socket = opened; isRefused = false; };
  opened.onclose = () => { socket = null; askWhy(); setTimeout(connect, RETRY_MS); };
  opened.onmessage = (event) => {
    heardAt = Date.now();
    const message = JSON.parse(event.data);
    for (const listener of listeners) listener(message);
  };
}
