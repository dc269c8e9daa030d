// `node:tty`.

import { isatty, ReadStream, WriteStream } from "../stdio.ts";

export default { isatty, ReadStream, WriteStream };
