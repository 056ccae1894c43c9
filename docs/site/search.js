// For the search of mdBook, "get" is a stop word. This lets it find GET, CONFIG GET and the like.
{
  const library = Reflect.get(globalThis, "elasticlunr");
  const load = library.Index.load;
  delete library.stopWordFilter.stopWords.get;
  library.Index.load = (/** @type {unknown} */ stored) => {
    const index = load.call(library.Index, stored);
    for (const section of Object.values(index.documentStore.docs)) {
      if (/\bGET\b/.test(section.title + " " + section.body)) index.addDoc(section);
    }
    return index;
  };
}
