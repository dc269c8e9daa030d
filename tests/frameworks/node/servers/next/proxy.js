import { NextResponse } from "next/server";

export function proxy(request) {
  const response = request.method === "POST" && request.nextUrl.pathname === "/" ? NextResponse.rewrite(new URL("/form", request.url)) : NextResponse.next();
  response.cookies.set("seen", "yes");
  return response;
}
