// An HTTP server: greets whoever asks, and sends back in capitals what it is sent.
addEventListener('fetch', (event) => event.respondWith(answer(event.request)));

async function answer(request) {
  const { pathname, searchParams } = new URL(request.url);
  if (request.method === 'POST') {
    return new Response((await request.text()).toUpperCase());
  }
  if (pathname !== '/') {
    return new Response(`no such path: ${pathname}\n`, { status: 404 });
  }
  if (searchParams.has('ms')) {
    await new Promise((resolve) => setTimeout(resolve, Number(searchParams.get('ms'))));
  }
  return new Response(`Hello, ${searchParams.get('name') ?? 'world'}! This is JavaScript.\n`);
}
