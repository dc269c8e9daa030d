// What an image imports, and what the policy of a namespace allows.

import type { VNode } from "preact";
import { useState } from "preact/hooks";
import { pathOf, withQuery } from "../api/client";
import { usePoll } from "../api/poll";
import type { Labels, Pod, Resource } from "../api/types";
import { shortImage } from "../model/format";
import { type Policy, policyOf, verdict } from "../model/policy";
import { containerStatuses } from "../model/status";
import { Badge, Card, Empty, Facts, Missing } from "../ui/parts";
import { Table } from "../ui/table";

const CAPABILITIES: Labels = {
  sockets: "TCP, UDP and name lookups",
  "outgoing-http": "HTTP requests to other services",
  "key-value": "The key-value buckets that the pod declares",
  databases: "SQLite, PostgreSQL, MySQL and Redis",
  files: "Mounted volumes and the files of the image",
  events: "Brokers and wasmcloud:messaging",
};

export function ImageCapabilities({ image, policy }: { image: string; policy?: Policy }): VNode {
  // The author of a pod chooses its image, so another registry is contacted only at the user's request.
  const host = /^([^/]*[.:A-Z][^/]*|localhost)\//.exec(image)?.[1];
  const [confirmed, confirm] = useState(host === undefined);
  const path = confirmed ? withQuery("/dashboard/inspect", { image, external: host !== undefined }) : undefined;
  const { data, error } = usePoll<{ capabilities: string[]; imports: string[] }>(path, { once: true });
  if (!confirmed) {
    return (
      <Empty title={`This image is in the registry ${host}`}>
        <button onClick={() => confirm(true)}>Download and inspect</button>
      </Empty>
    );
  }
  if (!data) return <Missing error={error} />;
  return (
    <>
      <Table
        list={{ data: Object.keys(CAPABILITIES) }}
        id={String}
        empty={<></>}
        columns={{
          Capability: (name) => <b>{name}</b>,
          Covers: (name) => CAPABILITIES[name],
          Image: (name) =>
            data.capabilities.includes(name) ? <Badge label="Imported" tone="warn" /> : <span class="muted">Not imported</span>,
          "Namespace policy": !!policy && ((name) => <Badge {...verdict(name, policy)} />),
        }}
      />
      <Facts facts={{ Imports: data.imports.map((name) => <code class="chip">{name}</code>) }} />
    </>
  );
}

export function Capabilities({ pod }: { pod: Pod }): VNode {
  const namespace = usePoll<Resource>(pathOf("Namespace", "", pod.metadata.namespace));
  const defaults = usePoll<Resource>(pathOf("Namespace", "", "kube-system"));
  const policy = namespace.data && policyOf(namespace.data, defaults.data);
  return (
    <>
      {[...pod.spec.containers, ...(pod.spec.initContainers ?? [])].map(({ name, image, volumeMounts = [] }) => {
        // The tag may have moved since the container started.
        const running = containerStatuses(pod).find((status) => status.name === name)?.imageID || image;
        return (
          <Card title={`Container ${name}`} aside={<code>{shortImage(running)}</code>}>
            <ImageCapabilities key={running} image={running} policy={policy} />
            <Facts
              facts={{
                Buckets: (pod.metadata.annotations?.["euston.dev/keyvalue"] ?? "default") || "None",
                Mounts: volumeMounts.map(({ mountPath, readOnly }) => mountPath + (readOnly ? " (read-only)" : "")).join(", ") || "None",
              }}
            />
            {namespace.error && <footer>The namespace's policy is unknown: {namespace.error.message}</footer>}
          </Card>
        );
      })}
    </>
  );
}
