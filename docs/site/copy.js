// Makes the copy button of a `console` block copy only the commands, without prompts or output.
{
  // As in tests/recipes/manual.py, a command continues after a line that ends with a backslash or `&&`.
  const COMMAND = /^\$ ((?:.*(?:\\|&&)\n)*.*)/gm;
  /** @type {(block: Element, hidden?: boolean) => string} */
  const textOf = Reflect.get(globalThis, "playground_text");
  /** @type {typeof textOf} */
  const commandsOf = (block, hidden) => {
    const text = textOf(block, hidden);
    const isSession = block.querySelector(".language-console") || text.startsWith("$ ");
    return isSession ? Array.from(text.matchAll(COMMAND), (match) => match[1]).join("\n") : text;
  };
  Reflect.set(globalThis, "playground_text", commandsOf);
}
