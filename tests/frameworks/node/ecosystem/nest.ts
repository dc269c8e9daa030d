import "reflect-metadata";
import { Controller, Get, Module, NotFoundException, Query } from "@nestjs/common";
import { NestFactory } from "@nestjs/core";
import { Names, Size } from "./names.js";

@Controller("nest")
class Pages {
  constructor(private readonly names: Names) {}

  @Get()
  page(@Query("size") size: Size): string[] {
    if (size !== Size.Small) throw new NotFoundException();
    return [this.names.own, Pages.name, Reflect.getMetadata("design:paramtypes", this, "page")[0].name];
  }
}

@Module({ controllers: [Pages], providers: [Names] })
class Shop {}

export const nest = (await (await NestFactory.create(Shop, { logger: ["error"] })).init()).getHttpAdapter().getInstance();
