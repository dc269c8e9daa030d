export function load({ url, cookies }) {
  cookies.set("seen", "yes", { path: "/" });
  return { name: url.searchParams.get("name") };
}

export const actions = { default: async ({ request }) => Object.fromEntries(await request.formData()) };
