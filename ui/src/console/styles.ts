/**
 * Lets xterm work under the page's Content-Security-Policy, which forbids `<style>` elements.
 * When xterm creates one, it gets a hidden `<span>` instead.
 * The CSS that xterm writes into the span goes into an adopted style sheet of the page.
 */

/**
 * Creates an element without calling `document.createElement`, which `withStyleSubstitutes` replaces
 * temporarily.
 */
function createPlainElement(tag: string): HTMLElement {
  return document.createElementNS("http://www.w3.org/1999/xhtml", tag);
}

class StyleSubstitute {
  readonly sheet = new CSSStyleSheet();

  /** Returns the element that takes the place of xterm's style element. */
  element(): HTMLElement {
    const element = createPlainElement("span");
    element.hidden = true;
    const { sheet } = this;
    Object.defineProperty(element, "textContent", {
      set: (text: string) => sheet.replaceSync(text),
      get: () => "",
    });
    const remove = element.remove.bind(element);
    element.remove = () => {
      document.adoptedStyleSheets = document.adoptedStyleSheets.filter((other) => other !== sheet);
      remove();
    };
    document.adoptedStyleSheets = [...document.adoptedStyleSheets, sheet];
    return element;
  }
}

/**
 * Calls `open` with `document.createElement` temporarily replaced. This is needed because xterm 6.0.0 creates
 * one of its style elements through the real document, even when it is given `strictDocument()`.
 */
export function withStyleSubstitutes(open: () => void): void {
  const value = (tag: string) =>
    tag === "style" ? new StyleSubstitute().element() : createPlainElement(tag);
  Object.defineProperty(document, "createElement", { value, configurable: true });
  try {
    open();
  } finally {
    Reflect.deleteProperty(document, "createElement"); // Exposes the original method again.
  }
}

/** Returns a proxy of the document for xterm. It creates substitutes in place of style elements. */
export function strictDocument(): Document {
  return new Proxy(document, {
    get(target, name) {
      if (name === "createElement") {
        return (tag: string) =>
          tag === "style" ? new StyleSubstitute().element() : target.createElement(tag);
      }
      const value: unknown = Reflect.get(target, name, target);
      return typeof value === "function" ? (value.bind(target) as unknown) : value;
    },
    set: (target, name, value) => Reflect.set(target, name, value, target),
  });
}
