import { hoisted, increment } from "./index.js";

export const late = await new Promise((done) => setTimeout(done, 1, `${hoisted()} ${increment()}`));
