// One image serves either kind of application, as the variable SERVER says.

import "dotenv/config";
import { listen } from "./express.cjs";
import { app } from "./hono.ts";

const greeting = process.env.GREETING ?? "the default";
const sandbox = `${Math.random()} ${crypto.randomUUID()}`;

const variables = { ...process.env };
if (variables.SERVER === "express") listen();

export default {
  fetch(request: Request, env: Record<string, string>, context: never): Response | Promise<Response> {
    switch (new URL(request.url).pathname) {
      case "/env":
        return Response.json([greeting, env.GREETING, process.env.GREETING]);
      case "/sandbox":
        return new Response(sandbox);
      case "/throws":
        throw new Error("thrown by fetch");
      default:
        return app.fetch(request, env, context);
    }
  },
};
