// The environment variables of an application, or the variables of its SpinApp. Values of Secrets are never loaded.

import type { VNode } from "preact";
import { useState } from "preact/hooks";
import { patch, pathOf } from "../api/client";
import { usePoll } from "../api/poll";
import type { Container, SpinApp, Variable } from "../api/types";
import { type App, DEPLOY_LABEL } from "../model/apps";
import { editable, edited, formatEnv, parseEnv, valueOf } from "../model/env";
import { Dialog } from "../ui/dialog";
import { Card, Empty, Missing } from "../ui/parts";
import { Table } from "../ui/table";

interface Props {
  app: App;
  title: string;
  list: Variable[] | undefined;
  envFrom?: Container["envFrom"];
  /** The object that has the list, and the JSON pointer to it. */
  path: string;
  pointer: string;
}

function Value({ variable }: { variable: Variable }): VNode {
  const [type, source] = Object.entries(variable.valueFrom ?? {})[0] ?? [];
  if (!source) return <code class="wrap">{valueOf(variable)}</code>;
  const kind = type === "secretKeyRef" ? "Secret" : "ConfigMap";
  return <span class="muted">{source.key ? `${kind} ${source.name}, key ${source.key}` : (source.fieldPath ?? source.resource)}</span>;
}

function Editor({ app, list: current, path, pointer, onClose }: Props & { onClose: () => void }): VNode {
  const [list] = useState(current);
  const run = async (form: FormData): Promise<void> => {
    const value = edited(list ?? [], parseEnv(String(form.get("env"))));
    if (JSON.stringify(current) !== JSON.stringify(list)) throw new Error("The variables were changed meanwhile. Open the editor again.");
    const body: object[] = [{ op: "add", path: pointer, value }];
    if (list) body.unshift({ op: "test", path: pointer, value: list });
    // Knative rejects a changed template that keeps the name of its revision.
    if (app.knative && app.template.metadata?.name) body.push({ op: "remove", path: "/spec/template/metadata/name" });
    await patch(path, { type: "json", body });
  };
  return (
    <Dialog title={`Variables of ${app.name}`} verb="Save" run={run} onClose={onClose}>
      <label>
        Variables, as in a .env file
        <textarea name="env" rows={10} spellcheck={false} defaultValue={formatEnv(editable(list ?? []))} />
      </label>
      <p class="muted">
        {app.cron ? "They apply from the next run." : "Saving replaces the pods."} Every user who can view the application can read these
        values.
        {app.object.metadata.labels?.[DEPLOY_LABEL] && " The next euston deploy sets them from its project again."}
      </p>
    </Dialog>
  );
}

function VariableCard(props: Props): VNode {
  const { app, title, list = [], envFrom = [] } = props;
  const [editing, setEditing] = useState(false);
  const sources = envFrom.map(({ secretRef, configMapRef }) =>
    secretRef ? `Secret ${secretRef.name}` : `ConfigMap ${configMapRef?.name}`,
  );
  return (
    <Card title={title} aside={app.kind !== "Job" && <button onClick={() => setEditing(true)}>Edit</button>}>
      <Table
        list={{ data: list }}
        id={(variable) => variable.name}
        empty={<Empty title="No variables" />}
        columns={{ Name: (variable) => <code>{variable.name}</code>, Value: (variable) => <Value variable={variable} /> }}
      />
      {sources.length > 0 && <footer>Also all keys of {sources.join(", ")}</footer>}
      {editing && <Editor {...props} onClose={() => setEditing(false)} />}
    </Card>
  );
}

export function Variables({ app }: { app: App }): VNode {
  const owner = app.spinApp && pathOf("SpinApp", app.namespace, app.spinApp);
  const { data, error } = usePoll<SpinApp>(owner);
  if (owner) {
    if (!data) return <Missing error={error} />;
    return <VariableCard app={app} title="Spin variables" list={data.spec.variables} path={owner} pointer="/spec/variables" />;
  }
  const { containers } = app.template.spec;
  return (
    <>
      {containers.map(({ name, env, envFrom }, index) => (
        <VariableCard
          app={app}
          title={containers.length > 1 ? `Environment of ${name}` : "Environment"}
          list={env}
          envFrom={envFrom}
          path={pathOf(app.kind, app.namespace, app.name)}
          pointer={`${app.cron ? "/spec/jobTemplate" : ""}/spec/template/spec/containers/${index}/env`}
        />
      ))}
    </>
  );
}
