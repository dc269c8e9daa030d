// Starts clusters, dashboards and Chromium for the tests and the benchmark. All processes end with this one.

import { spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { request } from "node:https";
import { createRequire } from "node:module";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { createInterface } from "node:readline";
import { text } from "node:stream/consumers";
import { setTimeout as sleep } from "node:timers/promises";
import { fileURLToPath } from "node:url";

export const PATIENCE_MS = 45_000;
export const root = fileURLToPath(new URL("../../..", import.meta.url));
export const dir = mkdtempSync(join(tmpdir(), "euston-dashboard-"));
export const ports = (process.env.EUSTON_TEST_PORTS ?? "21443,21380,21250").split(",");
const tools = process.env.EUSTON_BROWSER_TOOLS ?? join(root, "target/tools/browser");
const children = [];

export function stopAll() {
  for (const child of children) child.kill("SIGKILL");
}

process.on("exit", () => {
  stopAll();
  rmSync(dir, { recursive: true, force: true, maxRetries: 10 });
});
for (const signal of ["SIGINT", "SIGTERM"]) process.on(signal, () => process.exit(1));
// Before the caller kills this process, which would leave the children running.
setTimeout(() => {
  console.error("timed out");
  process.exit(1);
}, 330_000).unref();

export function guest(name) {
  return join(root, "wasm-examples/dist", `${name}.wasm`);
}

/** Starts a command and waits for its first line of output. */
export async function euston(args, env = {}) {
  const child = spawn(process.env.EUSTON ?? join(root, "target/debug/euston"), args, {
    env: { ...process.env, ...env },
    stdio: ["ignore", "pipe", "pipe"],
  });
  children.push(child);
  let errors = "";
  child.stderr.on("data", (chunk) => (errors += chunk));
  const line = await new Promise((resolve, reject) => {
    createInterface(child.stdout).once("line", resolve);
    child.once("close", () => reject(new Error(`euston ${args.join(" ")}: ${errors}`)));
  });
  return { child, line };
}

export async function startDashboard(kubeconfig) {
  const { child, line } = await euston(["dashboard", "--no-open", "-o", "json", "--kubeconfig", kubeconfig]);
  return { child, url: JSON.parse(line).url };
}

export function writeKubeconfig(name, cluster, token, namespace) {
  const path = join(dir, `${name}.kubeconfig`);
  const config = {
    "current-context": name,
    clusters: [{ name, cluster }],
    users: [{ name, user: { token } }],
    contexts: [{ name, context: { cluster: name, user: name, namespace } }],
  };
  writeFileSync(path, JSON.stringify(config));
  return path;
}

/** Starts the server `server-1`. */
export async function startCluster(...flags) {
  // Addresses of its own, so that its node ports collide with those of no other test.
  const address = (host) => `127.122.${ports[0] % 256}.${host}`;
  // The default thresholds would make the test depend on how full the machine's disk is.
  const shared = ["--agent-port", ports[2], "--eviction-hard", "memory.available<100Mi,nodefs.available<100Mi"];
  const node = (name, host) => ["--name", name, "--data-dir", join(dir, name), "--address", address(host), ...shared];
  const { child } = await euston(["server", ...node("server-1", 1), "--api-port", ports[0], "--peer-port", ports[1], ...flags]);
  const server = `https://${address(1)}:${ports[0]}`;
  const kubeconfig = join(dir, "server-1/kubeconfig");
  const field = (name) => new RegExp(`${name}-data"?: "?([\\w+/=]+)`).exec(readFileSync(kubeconfig, "utf8"))[1];
  const [ca, cert, key] = ["certificate-authority", "client-certificate", "client-key"].map((name) => Buffer.from(field(name), "base64"));

  /** A request as the administrator. */
  async function api(method, path, body) {
    const headers = { "content-type": method === "PATCH" ? "application/merge-patch+json" : "application/json" };
    const sent = request(server + path, { method, ca, cert, key, headers }).end(body && JSON.stringify(body));
    const [response] = await once(sent, "response");
    const content = await text(response);
    if (response.statusCode >= 300) throw new Error(`${method} ${path}: ${content}`);
    return JSON.parse(content);
  }

  return {
    child,
    kubeconfig,
    api,
    address: address(1),
    startAgent: (name) => euston(["agent", ...node(name, 2), "--server", server, "--token", join(dir, "server-1/tokens/agent")]),
    push: (name) => euston(["image", "push", guest(name), `${name}:v1`, "--kubeconfig", kubeconfig]),
    /** The kubeconfig of a user who has the role `view` in one namespace. */
    async viewer(namespace) {
      const accounts = `/api/v1/namespaces/${namespace}/serviceaccounts`;
      await api("POST", accounts, { metadata: { name: "viewer" } });
      await api("POST", `/apis/rbac.authorization.k8s.io/v1/namespaces/${namespace}/rolebindings`, {
        metadata: { name: "viewer" },
        roleRef: { apiGroup: "rbac.authorization.k8s.io", kind: "ClusterRole", name: "view" },
        subjects: [{ kind: "ServiceAccount", name: "viewer", namespace }],
      });
      const { status } = await api("POST", `${accounts}/viewer/token`, { spec: {} });
      return writeKubeconfig("viewer", { server, "certificate-authority-data": field("certificate-authority") }, status.token, namespace);
    },
  };
}

export function startBrowser() {
  const { chromium } = createRequire(join(tools, "package.json"))("playwright-core");
  return chromium.launch({ executablePath: join(tools, "chromium"), args: ["--disable-gpu", "--disable-quic"] });
}

/** Retries `check` until it does not throw. */
export async function eventually(check, patience = PATIENCE_MS) {
  const end = Date.now() + patience;
  for (;;) {
    try {
      return await check();
    } catch (error) {
      if (Date.now() > end) throw error;
      await sleep(100);
    }
  }
}
