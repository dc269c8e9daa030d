// A binary heap of deadlines, from which any entry can be removed.

export interface Entry {
  due: number;
  /** Orders entries that are due at the same time. */
  sequence: number;
  /** In the heap, or -1. */
  position: number;
}

function precedes(a: Entry, b: Entry): boolean {
  return a.due < b.due || (a.due === b.due && a.sequence < b.sequence);
}

export class Deadlines<T extends Entry> {
  readonly #heap: T[] = [];
  #sequence = 0;

  get first(): T | undefined {
    return this.#heap[0];
  }

  /** Adds or moves an entry. */
  set(entry: T, due: number): void {
    entry.due = due;
    entry.sequence = this.#sequence;
    this.#sequence++;
    this.#place(entry, entry.position < 0 ? this.#heap.push(entry) - 1 : entry.position);
  }

  delete(entry: T): void {
    if (entry.position < 0) return;
    const last = this.#heap.pop() as T;
    if (last !== entry) this.#place(last, entry.position);
    entry.position = -1;
  }

  #place(entry: T, position: number): void {
    const heap = this.#heap;
    for (;;) {
      let next = (position - 1) >> 1;
      if (position === 0 || !precedes(entry, heap[next])) {
        next = 2 * position + 1;
        if (next + 1 < heap.length && precedes(heap[next + 1], heap[next])) next++;
        if (next >= heap.length || !precedes(heap[next], entry)) break;
      }
      (heap[position] = heap[next]).position = position;
      heap[(position = next)] = entry;
    }
    (heap[position] = entry).position = position;
  }
}
