// The capability policy in force in a namespace.

import type { Resource } from "../api/types";
import type { Status } from "./status";

/** `allowed` is absent if everything is. The policy is unknown if it is the cluster's default, and that cannot be read. */
export type Policy = { allowed?: string[]; mode?: string } | "unknown";

function read({ metadata: { annotations = {} } }: Resource, key: string): Exclude<Policy, string> {
  return { allowed: annotations[key]?.split(",").map((name) => name.trim()), mode: annotations[`${key}-mode`] };
}

/** `defaults` is the Namespace kube-system. */
export function policyOf(namespace: Resource, defaults?: Resource): Policy {
  const own = read(namespace, "euston.dev/capabilities");
  if (own.allowed) return own;
  return defaults ? read(defaults, "euston.dev/default-capabilities") : "unknown";
}

export function verdict(capability: string, policy: Policy): Status {
  if (policy === "unknown") return { label: "Cluster default", tone: "idle" };
  if (!policy.allowed || policy.allowed.includes(capability)) return { label: "Allowed", tone: "good" };
  if (policy.mode === "warn") return { label: "Allowed with a warning", tone: "warn" };
  return { label: policy.mode === "deny-calls" ? "Calls fail" : "Denied", tone: "bad" };
}
