// Packages that expect a thread or native code. A pod must print the same as Node.js.

import { once } from "node:events";
import { mkdtempSync, readFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { getDocument } from "pdfjs-dist/legacy/build/pdf.mjs";
import pino from "pino";

const directory = mkdtempSync(`${tmpdir()}/packages-`);
const to = (target, name, level) => ({ target, level, options: { destination: `${directory}/${name}`, colorize: false } });
for (const settings of [to("pino-pretty", "pretty"), { targets: [to("pino/file", "all", "info"), to("pino-pretty", "errors", "error")] }]) {
  const transport = pino.transport(settings);
  const logger = pino({ base: null, timestamp: false }, transport);
  logger.info({ name: "Zoë" }, "early");
  await once(transport, "ready");
  logger.error("late");
  transport.ref();
  transport.end();
  if (!transport.closed) await once(transport, "close");
}
console.log("result", JSON.stringify(["pretty", "all", "errors"].map((name) => readFileSync(`${directory}/${name}`, "utf8"))));

const objects = ["<</Type/Catalog/Pages 2 0 R>>", "<</Type/Pages/Kids[3 0 R]/Count 1>>", "<</Type/Page/Parent 2 0 R/MediaBox[0 0 99 99]/Contents 4 0 R/Resources<</Font<</F<</Type/Font/Subtype/Type1/BaseFont/Helvetica>>>>>>>>", "<</Length 31>>stream\nBT /F 9 Tf 9 9 Td (Hello) Tj ET\nendstream"];
const data = new TextEncoder().encode(`%PDF-1.4\n${objects.map((text, index) => `${index + 1} 0 obj${text}\nendobj\n`).join("")}trailer<</Root 1 0 R>>`);
const document = await getDocument({ data, verbosity: 0 }).promise;
const { items } = await (await document.getPage(1)).getTextContent();
console.log("result", document.numPages, items[0].str, new DOMMatrix().translate(2, 3).e);
await document.destroy();
