// Deploys a .wasm file, as `euston deploy` does.

import type { VNode } from "preact";
import { useState } from "preact/hooks";
import { ApiError, pathOf, send } from "../api/client";
import { usePoll } from "../api/poll";
import { useSession } from "../api/session";
import type { Ref, Resource } from "../api/types";
import { DEPLOY_LABEL } from "../model/apps";
import { parseEnv } from "../model/env";
import { bytes } from "../model/format";
import { Dialog } from "../ui/dialog";

const FILE_BYTES_MAX = 512 << 20;
/** Longer than the server's limits for the upload and the rollout. */
const TIMEOUT_MS = 420_000;

export interface Deployed extends Ref {
  warnings: string[];
}

function nameOf(file: File): string {
  const words = file.name
    .replace(/\.wasm$/, "")
    .toLowerCase()
    .match(/[a-z0-9]+/g);
  return words?.join("-") ?? "";
}

export function DeployDialog({ file, onDone, onClose }: { file: File; onDone: (app: Deployed) => void; onClose: () => void }): VNode {
  const session = useSession();
  const [name, setName] = useState(nameOf(file));
  const [namespace, setNamespace] = useState(session.namespace || session.launch.namespace);
  const found = usePoll<Resource>(name && namespace ? pathOf("Deployment", namespace, name) : undefined, { once: true }).data;
  const exists = found?.metadata.labels?.[DEPLOY_LABEL] === name;
  const run = async (form: FormData): Promise<void> => {
    if (file.size > FILE_BYTES_MAX) throw new ApiError(413, `The file is larger than ${bytes(FILE_BYTES_MAX)}.`);
    const options = [...form].flatMap(([option, value]) => {
      const values = option === "env" ? [...parseEnv(String(value))].map((pair) => pair.join("=")) : [String(value)];
      return values.filter(Boolean).map((one) => [option, one]);
    });
    const init = { method: "POST", body: file, signal: AbortSignal.timeout(TIMEOUT_MS) };
    onDone(await (await send(`/dashboard/deploy?${new URLSearchParams(options)}`, init)).json());
  };
  return (
    <Dialog title="Deploy an application" verb="Deploy" run={run} onClose={onClose}>
      <p>
        <code class="chip">{file.name}</code> {bytes(file.size)}
      </p>
      <div class="pair">
        <label>
          Name
          <input name="name" required value={name} onInput={(event) => setName(event.currentTarget.value)} />
        </label>
        <label>
          Namespace
          <input name="namespace" required value={namespace} onInput={(event) => setNamespace(event.currentTarget.value)} />
        </label>
        {!exists && (
          <>
            <label>
              Replicas
              <input name="replicas" type="number" min={1} placeholder="1" />
            </label>
            <label>
              Port
              <input name="port" type="number" min={1} max={65535} placeholder="80 for HTTP handlers" />
            </label>
          </>
        )}
      </div>
      <label>
        Environment variables{exists && " to add or change"}
        <textarea name="env" rows={2} spellcheck={false} placeholder="NAME=value, as in a .env file" />
      </label>
      {exists ? (
        <p class="muted">This replaces the program of {name}. Its other variables and its settings are kept.</p>
      ) : (
        <label class="row">
          <input type="checkbox" name="scale-to-zero" value="60s" />
          Scale to zero after a minute without requests
        </label>
      )}
    </Dialog>
  );
}
