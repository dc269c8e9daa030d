export default async function Page({ searchParams }) {
  return <p>{`Hello, ${(await searchParams).name}`}</p>;
}
