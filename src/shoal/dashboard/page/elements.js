// Describes elements, and changes the document to match. Names, labels, logs and errors only ever become text nodes,
// so markup in them stays text. Elements that stay keep their focus, their selection and what was typed into them.

const SVG_TAGS = new Set(["svg", "path", "line", "rect", "title"]);

// Attributes named `on…` are handlers, `--…` are properties of the style, and `key` tells siblings apart.
export function make(tag, attributes = {}, ...children) {
  return { tag, attributes, children: flatten(children) };
}

function flatten(children) {
  return children.flat(Infinity).filter((child) => child || child === 0).map((child) => (child.tag ? child : String(child)));
}

function keyOf(described) {
  return described.tag ? `${described.tag} ${described.attributes.key ?? described.attributes.id ?? ""}` : "text";
}

function setAttribute(element, name, value) {
  const isUnset = value === false || value === null || value === undefined;
  if (name === "key") return;
  if (name.startsWith("on")) element[name] = value;
  else if (name.startsWith("--")) element.style.setProperty(name, isUnset ? "" : value);
  else if (isUnset) element.removeAttribute(name);
  else element.setAttribute(name, value === true ? "" : value);
}

function create({ tag }) {
  if (!tag) return document.createTextNode("");
  return SVG_TAGS.has(tag) ? document.createElementNS("http://www.w3.org/2000/svg", tag) : document.createElement(tag);
}

function update(node, described) {
  const before = node.described;
  node.described = described;
  if (before === described) return;
  if (!described.tag) { node.data = described; return; }
  const old = before ? before.attributes : {};
  for (const name in old) if (!(name in described.attributes)) setAttribute(node, name, null);
  for (const name in described.attributes) {
    if (described.attributes[name] !== old[name]) setAttribute(node, name, described.attributes[name]);
  }
  if (described.children.length || node.firstChild) match(node, described.children);
}

function match(parent, children) {
  const spare = new Map();
  for (let node = parent.lastChild; node; node = node.previousSibling) {
    const key = keyOf(node.described);
    if (spare.has(key)) spare.get(key).push(node);
    else spare.set(key, [node]);
  }
  const nodes = children.map((child) => spare.get(keyOf(child))?.pop() ?? create(child));
  for (const left of spare.values()) for (const node of left) node.remove();
  let next = parent.firstChild;
  nodes.forEach((node, index) => {
    update(node, children[index]);
    if (node === next) next = next.nextSibling;
    else parent.insertBefore(node, next);
  });
}

// Gives an element these children.
export function draw(parent, ...children) {
  match(parent, flatten(children));
}
