// Navigation, the namespace selector, keyboard shortcuts and file drops.

import type { VNode } from "preact";
import { useEffect, useRef, useState } from "preact/hooks";
import { useList, usePoll } from "./api/poll";
import { type Launch, SessionContext, useTraffic } from "./api/session";
import type { Resource } from "./api/types";
import { APP_KINDS } from "./model/apps";
import { AppPage } from "./pages/app";
import { AppsPage } from "./pages/apps";
import { BucketPage, BucketsPage } from "./pages/buckets";
import { DatabasesPage } from "./pages/databases";
import { DeployDialog, type Deployed } from "./pages/deploy";
import { ImagePage, ImagesPage } from "./pages/images";
import { MapPage } from "./pages/map";
import { NodesPage } from "./pages/nodes";
import { OverviewPage } from "./pages/overview";
import { PodPage } from "./pages/pod";
import { PodsPage } from "./pages/pods";
import { TriggersPage } from "./pages/triggers";
import { Empty, errorTitle, Notice } from "./ui/parts";
import { href, hrefOf, useRoute } from "./ui/route";
import { toggleTheme } from "./ui/theme";

const PAGES = [
  { path: "", title: "Overview", Page: OverviewPage, icon: "M4 4h7v9H4zM15 4h5v5h-5zM15 13h5v7h-5zM4 17h7v3H4z" },
  { path: "apps", title: "Applications", Page: AppsPage, icon: "M3 8l9-4 9 4-9 4zM3 12.5l9 4 9-4M3 17l9 4 9-4" },
  { path: "map", title: "Service map", Page: MapPage, icon: "M3 9.5h5v5H3zM16 3h5v5h-5zM16 16h5v5h-5zM8 12h4M16 5.5h-4v13h4" },
  { path: "pods", title: "Pods", Page: PodsPage, icon: "M12 3l8 4.5v9L12 21l-8-4.5v-9zM4 7.5l8 4.5 8-4.5M12 12v9" },
  { path: "nodes", title: "Nodes", Page: NodesPage, icon: "M4 4h16v6H4zM4 14h16v6H4zM8 7h.01M8 17h.01" },
  { path: "images", title: "Images", Page: ImagesPage, icon: "M3 4h18v5H3zM5 9v11h14V9M10 13h4" },
  { path: "buckets", title: "Buckets", Page: BucketsPage, icon: "M4 6a8 3 0 0 0 16 0A8 3 0 0 0 4 6l2 13a6 2 0 0 0 12 0l2-13" },
  {
    path: "databases",
    title: "Databases",
    Page: DatabasesPage,
    icon: "M4 6a8 3 0 0 0 16 0A8 3 0 0 0 4 6v12a8 3 0 0 0 16 0V6M4 12a8 3 0 0 0 16 0",
  },
  { path: "triggers", title: "Triggers", Page: TriggersPage, icon: "M13 3L5 14h6l-1 7 9-11h-6z" },
];

function pageOf([path = "", first, second, third]: string[]): VNode {
  const kind = APP_KINDS.find((known) => known === second);
  if (path === "apps" && first && kind && third) return <AppPage namespace={first} kind={kind} name={third} />;
  if (path === "pods" && first && second) return <PodPage namespace={first} name={second} />;
  if (path === "buckets" && first && second) return <BucketPage namespace={first} name={second} />;
  if (path === "images" && first) return <ImagePage image={first} />;
  const page = first ? undefined : PAGES.find((known) => known.path === path);
  return page ? <page.Page /> : <Empty title="No such page" />;
}

function onShortcut(event: KeyboardEvent): void {
  const typing = event.target instanceof Element && event.target.closest("input, textarea, select, dialog");
  if (typing || event.ctrlKey || event.metaKey || event.altKey) return;
  const page = PAGES[Number(event.key) - 1];
  if (page) location.hash = href(page.path);
  else if (event.key === "/") document.querySelector<HTMLElement>("input[type=search]")?.focus();
  else if (event.key === "n") document.getElementById("namespace")?.focus();
  else if (event.key === "t") toggleTheme();
  else return;
  event.preventDefault();
}

function NamespacePicker({ value, onChange }: { value: string; onChange: (namespace: string) => void }): VNode {
  const { data, error, loadMore } = useList<Resource>("Namespace");
  const names = new Set([...(data ?? []).map((item) => item.metadata.name), value].filter(Boolean));
  const change = (event: { currentTarget: { value: string } }): void => onChange(event.currentTarget.value.trim());
  return (
    <label class="row muted">
      Namespace
      {error?.status === 403 || loadMore ? (
        <input id="namespace" key={value} defaultValue={value} placeholder="All namespaces" onChange={change} />
      ) : (
        <select id="namespace" value={value} onChange={change}>
          <option value="">All namespaces</option>
          {[...names].map((name) => (
            <option key={name} value={name}>
              {name}
            </option>
          ))}
        </select>
      )}
    </label>
  );
}

/** Returns whether a file is being dragged over the page. */
function useDrop(onFile: (file: File | undefined) => void): boolean {
  const [dragging, setDragging] = useState(false);
  useEffect(() => {
    const handle = (event: DragEvent): void => {
      if (!event.dataTransfer?.types.includes("Files")) return;
      event.preventDefault();
      const blocked = document.querySelector("dialog") !== null;
      setDragging(event.type === "dragover" && !blocked);
      if (event.type === "drop" && !blocked) onFile(event.dataTransfer.files[0]);
    };
    const names = ["dragover", "dragleave", "drop"] as const;
    names.forEach((name) => addEventListener(name, handle));
    return () => names.forEach((name) => removeEventListener(name, handle));
  }, []);
  return dragging;
}

export function Shell({ launch }: { launch: Launch }): VNode {
  const route = useRoute();
  const [namespace, setNamespace] = useState(sessionStorage.getItem("namespace") ?? (launch.clusterWide ? "" : launch.namespace));
  const [file, setFile] = useState<File>();
  const [deployed, setDeployed] = useState<Deployed>();
  const dragging = useDrop(setFile);
  const picker = useRef<HTMLInputElement>(null);
  const main = useRef<HTMLElement>(null);
  const connection = usePoll("/version").error;
  const traffic = useTraffic(namespace);
  const openDeploy = (): void => picker.current?.click();
  const here = href(...route);
  // The page of an object needs the traffic of that object's namespace.
  const own = route[0] === "apps" ? route[1] : undefined;
  useEffect(() => {
    if (own && namespace) setNamespace(own);
    main.current?.focus();
    scrollTo(0, 0);
  }, [here]);
  useEffect(() => {
    addEventListener("keydown", onShortcut);
    return () => removeEventListener("keydown", onShortcut);
  }, []);
  const selectNamespace = (name: string): void => {
    sessionStorage.setItem("namespace", name);
    setNamespace(name);
    location.hash = href(route[0] ?? "");
  };
  const onDeployed = (app: Deployed): void => {
    setDeployed(app);
    location.hash = hrefOf(app) ?? "";
  };
  return (
    <SessionContext.Provider value={{ launch, namespace, traffic, openDeploy }}>
      <nav aria-label="Pages">
        <div class="brand">
          <img src="/icon.svg" alt="" />
          Euston
        </div>
        {PAGES.map(({ path, title, icon }, index) => (
          <a href={href(path)} aria-current={path === route[0] ? "page" : undefined} aria-keyshortcuts={String(index + 1)}>
            <svg viewBox="0 0 24 24" aria-hidden="true">
              <path d={icon} />
            </svg>
            {title}
            <kbd aria-hidden="true">{index + 1}</kbd>
          </a>
        ))}
        <div class="identity muted">
          <b>{launch.user}</b>
          {launch.server}
        </div>
      </nav>
      <div class="content">
        <header class="bar">
          <NamespacePicker value={namespace} onChange={selectNamespace} />
          <div class="row">
            <span class={`badge ${connection ? "bad" : "good"}`}>{connection ? "Offline" : "Live"}</span>
            <button onClick={toggleTheme} aria-keyshortcuts="t">
              Theme
            </button>
            <button class="primary" onClick={openDeploy}>
              Deploy .wasm
            </button>
          </div>
        </header>
        <main ref={main} tabIndex={-1} class="stack">
          {connection && <Notice title={errorTitle(connection)}>{connection.message} The data below may be outdated. Retrying…</Notice>}
          {deployed &&
            hrefOf(deployed) === here &&
            deployed.warnings.map((warning) => (
              <Notice tone="warn" title="Deployed with a warning">
                {warning}
              </Notice>
            ))}
          <div class={connection ? "stack stale" : "stack"} key={here}>
            {pageOf(route)}
          </div>
        </main>
      </div>
      <input
        hidden
        type="file"
        accept=".wasm"
        ref={picker}
        onChange={({ currentTarget }) => {
          setFile(currentTarget.files?.[0]);
          currentTarget.value = "";
        }}
      />
      {dragging && <div class="drop">Drop a .wasm file to deploy it</div>}
      {file && <DeployDialog file={file} onDone={onDeployed} onClose={() => setFile(undefined)} />}
    </SessionContext.Provider>
  );
}
