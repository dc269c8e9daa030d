// A modal form that runs one action and shows its failure.

import type { ComponentChildren, VNode } from "preact";
import { useLayoutEffect, useRef, useState } from "preact/hooks";
import { type ApiError, asApiError } from "../api/client";
import { refresh } from "../api/poll";
import { errorTitle, Notice } from "./parts";

interface Props {
  title: string;
  /** The label of the submit button. */
  verb: string;
  danger?: boolean;
  run: (form: FormData) => Promise<unknown>;
  onClose: () => void;
  children: ComponentChildren;
}

export function Dialog({ title, verb, danger, run, onClose, children }: Props): VNode {
  const dialog = useRef<HTMLDialogElement>(null);
  const [busy, setBusy] = useState(false);
  const [error, setError] = useState<ApiError>();
  useLayoutEffect(() => dialog.current?.showModal(), []);
  const submit = async (event: SubmitEvent): Promise<void> => {
    event.preventDefault();
    setBusy(true);
    setError(undefined);
    try {
      await run(new FormData(event.currentTarget as HTMLFormElement));
      refresh();
      dialog.current?.close();
    } catch (failure) {
      setError(asApiError(failure));
    }
    setBusy(false);
  };
  return (
    <dialog ref={dialog} aria-label={title} onClose={onClose} onCancel={(event) => busy && event.preventDefault()}>
      <form class="stack" onSubmit={submit}>
        <h2>{title}</h2>
        {children}
        {error && <Notice title={errorTitle(error)}>{error.message}</Notice>}
        <div class="row end">
          <button type="button" disabled={busy} onClick={() => dialog.current?.close()}>
            Cancel
          </button>
          <button class={danger ? "primary danger" : "primary"} disabled={busy}>
            {busy ? "Working…" : verb}
          </button>
        </div>
      </form>
    </dialog>
  );
}
