import { data, Scripts } from "react-router";

export const loader = ({ request }) => data(new URL(request.url).searchParams.get("name"), { headers: { "set-cookie": "seen=yes" } });
export const action = async ({ request }) => (await request.formData()).get("name");

export default function Page({ loaderData, actionData }) {
  return <html><body><p>{`Hello, ${actionData ?? loaderData}`}</p><Scripts /></body></html>;
}
