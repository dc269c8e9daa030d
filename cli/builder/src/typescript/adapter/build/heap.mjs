// ComponentizeJS's splicer is WebAssembly, and grows its memory in thousands of small steps. V8 counts the whole memory as a new
// allocation at each step, and would spend most of a build collecting garbage.

/** About what the splicer needs for the engine. Pages that it does not use take no memory. */
const HEAP_BYTES = 640 << 20;

/** Runs `load`, and grows the heap of each component that it instantiates in one step. @template T @param {() => Promise<T>} load */
export async function withGrownHeap(load) {
  const { instantiate } = WebAssembly;
  /** @param {WebAssembly.Module} module @param {WebAssembly.Imports} [imports] */
  const instantiateAndGrow = async (module, imports) => {
    const instance = await instantiate(module, imports);
    const realloc = instance.exports?.cabi_realloc;
    // The canonical ABI has no function that frees a block, but shrinking returns the rest to the allocator.
    if (typeof realloc === "function") realloc(realloc(0, 0, 1, HEAP_BYTES), HEAP_BYTES, 1, 1);
    return instance;
  };
  Object.assign(WebAssembly, { instantiate: instantiateAndGrow });
  try {
    return await load();
  } finally {
    Object.assign(WebAssembly, { instantiate });
  }
}
