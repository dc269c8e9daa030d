// Routes are in the URL's fragment: #/PAGE/ARGUMENT/...

import { useEffect, useState } from "preact/hooks";
import type { Ref } from "../api/types";
import { APP_KINDS } from "../model/apps";

export function href(...parts: string[]): string {
  return `#/${parts.map(encodeURIComponent).join("/")}`;
}

/** The page of an object, if its kind has one. */
export function hrefOf({ namespace, kind, name }: Ref): string | undefined {
  if (kind === "Pod") return href("pods", namespace, name);
  if (kind === "Broker" || kind === "PingSource") return href("triggers");
  return APP_KINDS.some((known) => known === kind) ? href("apps", namespace, kind, name) : undefined;
}

function current(): string[] {
  try {
    return location.hash.slice(2).split("/").map(decodeURIComponent);
  } catch {
    return ["invalid"];
  }
}

export function useRoute(): string[] {
  const [route, setRoute] = useState(current);
  useEffect(() => {
    const update = (): void => setRoute(current());
    addEventListener("hashchange", update);
    update();
    return () => removeEventListener("hashchange", update);
  }, []);
  return route;
}
