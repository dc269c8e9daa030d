import Koa from "koa";

new Koa()
  .use((context) => {
    context.body = "Hello";
  })
  .listen(process.env.PORT);
