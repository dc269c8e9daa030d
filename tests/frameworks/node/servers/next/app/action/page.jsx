import { cookies } from "next/headers";

async function remember(form) {
  "use server";
  (await cookies()).set("name", form.get("name"));
}

export default async function Page() {
  const name = (await cookies()).get("name")?.value;
  return <form action={remember}><input name="name" /><p>{`Hello, ${name}`}</p></form>;
}
