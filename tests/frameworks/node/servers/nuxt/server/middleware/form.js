export default defineEventHandler(async (event) => {
  if (event.method === "POST") return `Hello, ${(await readBody(event)).name}`;
  // Without pages, app.vue would answer every path.
  if (!/^\/(api\/|\?|$)/.test(event.path)) return new Response("Not found", { status: 404 });
});
