import { Body, Controller, Get, Header, HttpCode, Injectable, Module, Post, Query } from "@nestjs/common";
import { NestFactory } from "@nestjs/core";
import type { NestExpressApplication } from "@nestjs/platform-express";

@Injectable()
class Greeter {
  greet(name: string): string {
    return `Hello, ${name}`;
  }
}

@Controller()
class Pages {
  constructor(private readonly greeter: Greeter) {}

  @Get()
  @Header("set-cookie", "seen=yes")
  page(@Query("name") name: string): object {
    return { text: this.greeter.greet(name) };
  }

  @Post()
  @HttpCode(200)
  form(@Body("name") name: string): object {
    return { text: this.greeter.greet(name) };
  }
}

@Module({ controllers: [Pages], providers: [Greeter] })
class Site {}

const app = await NestFactory.create<NestExpressApplication>(Site);
await app.useStaticAssets("public").listen(process.env.PORT ?? 3000);
