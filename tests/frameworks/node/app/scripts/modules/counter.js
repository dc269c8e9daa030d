export let count = 0;
export const increment = () => count++;

export function receiver() {
  // oxlint-disable-next-line no-this-in-exported-function
  return typeof this;
}

export default class {}
