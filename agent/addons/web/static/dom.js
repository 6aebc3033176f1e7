// Elements are made here and nowhere else. A string always becomes text, never markup.

const drawn = new Set(['svg', 'path']);
const handlers = ['onclick', 'oninput', 'onsubmit'];

// h makes an element: h('a.tile', {href}, 'text'). Attributes and children that are false or missing are left out.
export function h(name, ...children) {
  const [tag, ...classes] = name.split('.');
  const element = drawn.has(tag) ? document.createElementNS('http://www.w3.org/2000/svg', tag) : document.createElement(tag);
  if (classes.length) element.setAttribute('class', classes.join(' '));
  if (children[0]?.constructor === Object) {
    for (const [key, value] of Object.entries(children.shift())) {
      if (handlers.includes(key)) element[key] = value;
      else if (value != null && value !== false) element.setAttribute(key, value);
    }
  }
  element.append(...children.flat(Infinity).filter(child => child != null && child !== false && child !== ''));
  return element;
}

// show makes the content of parent equal to children. What is equal already stays, and with it the focus, a
// selection and the place of a screen reader.
export function show(parent, ...children) {
  patch(parent, h('div', children));
}

function patch(old, next) {
  const wanted = [...next.childNodes];
  wanted.forEach((node, i) => {
    const there = old.childNodes[i];
    if (!there) old.append(node);
    else if (there.nodeName !== node.nodeName || there.id !== node.id) there.replaceWith(node);
    else if (node.nodeType !== Node.TEXT_NODE) update(there, node);
    else if (there.data !== node.data) there.data = node.data;
  });
  while (old.childNodes.length > wanted.length) old.lastChild.remove();
}

function update(old, next) {
  for (const name of old.getAttributeNames()) {
    if (!next.hasAttribute(name) && name !== 'open') old.removeAttribute(name); // people open <details>
  }
  for (const name of next.getAttributeNames()) {
    if (old.getAttribute(name) !== next.getAttribute(name)) old.setAttribute(name, next.getAttribute(name));
  }
  for (const name of handlers) if (old[name] !== next[name]) old[name] = next[name];
  patch(old, next);
}

// speak has screen readers say a text, unless it is the last one.
export function speak(text) {
  show(document.getElementById('spoken'), text);
}
