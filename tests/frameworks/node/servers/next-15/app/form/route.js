export async function POST(request) {
  return new Response(`Hello, ${(await request.formData()).get("name")}`);
}
