// Users operate a cluster of one server and one agent in Chromium. Each test continues from the state of the previous one.
// With EUSTON_SCREENSHOTS=DIR, it saves a picture of each page.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { after, test } from "node:test";
import { euston, eventually, guest, PATIENCE_MS, root, startBrowser, startCluster, startDashboard, stopAll } from "./harness.mjs";

const MARKUP = '<img src=x onerror="alert(1)"><b id="injected">bold</b>';
const DEPLOYMENTS = "/apis/apps/v1/namespaces/default/deployments";
const PODS = "/api/v1/namespaces/default/pods";

const [cluster, browser] = await Promise.all([startCluster(), startBrowser()]);
const { api } = cluster;
const [agent, dashboard] = await Promise.all([
  cluster.startAgent("worker-1"),
  startDashboard(cluster.kubeconfig),
  ...["counter", "crasher", "tally", "toolbox"].map(cluster.push),
]);
const errors = [];
let traffic;
let page = await open(dashboard.url);

after(async () => {
  clearInterval(traffic);
  await browser.close();
  stopAll();
});

async function open(url) {
  const context = await browser.newContext({ viewport: { width: 1360, height: 860 } });
  context.setDefaultTimeout(PATIENCE_MS);
  const page = await context.newPage();
  page.on("pageerror", (error) => errors.push(error.stack));
  page.on("console", (message) => /Content Security Policy|Trusted/.test(message.text()) && errors.push(message.text()));
  page.on("request", (request) => new URL(request.url()).origin === new URL(url).origin || errors.push(request.url()));
  await page.goto(url);
  return page;
}

const role = (role, name, parent = page) => parent.getByRole(role, { name, exact: true });
const row = (card, text) => role("region", card).getByRole("row").filter({ hasText: text });
const see = (text, parent = page) => parent.getByText(text).first().waitFor();
const go = (route) => page.evaluate((route) => void (location.hash = `#/${route}`), route);
const body = async (url) => (await fetch(url, { signal: AbortSignal.timeout(PATIENCE_MS) })).text();

async function screenshot(name) {
  if (process.env.EUSTON_SCREENSHOTS) await page.screenshot({ path: `${process.env.EUSTON_SCREENSHOTS}/${name}.png`, fullPage: true });
}

/** Checks that the page fits a phone without scrolling sideways. */
async function onPhone(name) {
  const size = page.viewportSize();
  await page.setViewportSize({ width: 390, height: 844 });
  await eventually(async () => assert.equal(await page.evaluate(() => document.documentElement.scrollWidth), 390));
  await screenshot(`phone-${name}`);
  await page.setViewportSize(size);
}

async function submit(verb) {
  await role("button", verb, page.getByRole("dialog")).click();
  await page.getByRole("dialog").waitFor({ state: "detached" });
}

async function drop(name, env = "") {
  const dataTransfer = await page.evaluateHandle(
    ([name, base64]) => {
      const transfer = new DataTransfer();
      transfer.items.add(new File([Uint8Array.from(atob(base64), (byte) => byte.charCodeAt(0))], `${name}.wasm`));
      return transfer;
    },
    [name, readFileSync(guest(name), "base64")],
  );
  await page.dispatchEvent("main", "drop", { dataTransfer });
  await page.getByLabel("Environment variables").fill(env);
}

/** Returns the URL that the application's page shows. */
async function deploy(name, env) {
  await drop(name, env);
  await screenshot("deploy");
  await submit("Deploy");
  await role("heading", name).waitFor();
  return page.getByRole("link", { name: /^http:/ }).getAttribute("href");
}

/** Stops at the first failure, since later tests would only time out. */
let failed = false;
function step(name, run) {
  test(name, async () => {
    assert.ok(!failed, "an earlier test failed");
    failed = true;
    await run().catch(async (error) => {
      throw new Error(`${error.stack}\nThe page shows:\n${await page.innerText("body")}`);
    });
    assert.deepEqual(errors, []);
    failed = false;
  });
}

let hello;

step("the overview shows the members and nodes of an empty cluster", async () => {
  await row("Raft members", /server-1.*Leader.*healthy/).waitFor();
  await see("2 / 2", role("group", "Nodes ready"));
  await see(/\d.*%/, role("group", "Memory"));
  await see("No applications");
  await row("Health", /NoBackupSchedule.*--backup-to/).waitFor();
  assert.doesNotMatch(page.url(), /token/);
  await screenshot("empty");
});

step("dropped files are deployed, and their traffic is shown", async () => {
  await deploy("backend");
  const frontend = await deploy("frontend", "BACKEND_URL=http://backend");
  hello = await deploy("hello", "NAME=first");
  assert.match(await body(hello), /Hello, first!/);
  traffic = setInterval(() => [frontend, hello, `${hello}/status/500`].forEach((url) => body(url).catch(() => {})), 200);
  await see(/^(?!0\/s)[\d.]+\/s$/, role("region", "Requests"));
  await see(/^[1-9][\d.]*%$/, role("region", "Errors"));
  await see(/^p95 [\d.]+ m?s$/, role("region", "Latency"));
  await role("link", "Service map").click();
  await row("Calls", /^ingressdefault\/frontend\d/).waitFor();
  await row("Calls", /^default\/frontenddefault\/backend\d/).waitFor();
  await screenshot("map");
  await role("group", "Service map").locator("a", { hasText: "hello" }).click();
  await role("heading", "hello").waitFor();
});

step("an application is scaled, restarted and rolled back", async () => {
  await deploy("hello", "NAME=second");
  await eventually(async () => assert.match(await body(hello), /second/));
  await role("button", "Scale").click();
  await role("spinbutton", "Replicas").fill("3");
  await page.keyboard.press("Enter");
  await see("3 of 3 ready");
  await role("button", "Restart").click();
  await submit("Restart");
  await row("Revisions", /^#3.*Current/).waitFor();
  await row("Revisions", /^#1/).getByRole("button").click();
  await submit("Roll back");
  await row("Revisions", /^#4.*100%.*Current/).waitFor();
  await eventually(async () => assert.match(await body(hello), /first/));
  await screenshot("application");
  await onPhone("application");
});

step("a dropped file keeps the settings, and variables are read as .env text", async () => {
  const container = async () => (await api("GET", `${DEPLOYMENTS}/backend`)).spec.template.spec.containers[0];
  await api("PATCH", `${DEPLOYMENTS}/backend`, {
    spec: { replicas: 2, template: { metadata: { annotations: { "euston.dev/sandbox-requests": "9" } } } },
  });
  await go("apps/default/Deployment/backend");
  await role("tab", "Variables").click();
  await role("button", "Edit").click();
  await page.getByLabel("Variables, as in").fill('A="one two"\nB');
  await role("button", "Save").click();
  await see("Line 2: expected NAME=value");
  await page.getByLabel("Variables, as in").fill('A="one two"\nB = 1');
  await onPhone("editor");
  await submit("Save");
  await row("Environment", /^Aone two$/).waitFor();
  await screenshot("variables");
  const before = await container();
  await drop("hello", "B = 2\nC='$(A)'");
  await role("textbox", "Name").fill("backend");
  await see("its settings are kept");
  await screenshot("replace");
  await submit("Deploy");
  const { spec } = await api("GET", `${DEPLOYMENTS}/backend`);
  assert.deepEqual([spec.replicas, spec.template.metadata.annotations["euston.dev/sandbox-requests"]], [2, "9"]);
  assert.notEqual((await container()).image, before.image);
  assert.deepEqual(
    (await container()).env.map(({ name, value }) => `${name}=${value}`),
    ["A=one two", "B=2", "C=$$(A)"],
  );
});

step("an application that fails its requests comes first, shows its traps, and is deleted", async () => {
  await drop("hello");
  await role("textbox", "Name").fill("zebra");
  await submit("Deploy");
  await role("heading", "zebra").waitFor();
  await body(`${await page.getByRole("link", { name: /^http:/ }).getAttribute("href")}/panic`);
  await see(/^Unhealthy100% of the latest requests/, page.getByRole("alert"));
  await role("tab", "Logs").click();
  await see(/wasm trap/, role("region", "Last traps"));
  await screenshot("traps");
  await onPhone("traps");
  await role("link", "Applications").first().click();
  await eventually(async () => assert.match(await page.getByRole("row").allTextContents().then(String), /zebraUnhealthy.*backend/));
  await onPhone("applications");
  await role("link", "zebra").click();
  await role("button", "Delete").click();
  await screenshot("delete");
  await submit("Delete");
  await role("heading", "Applications").waitFor();
  for (const path of [DEPLOYMENTS, "/api/v1/namespaces/default/services"]) await assert.rejects(api("GET", `${path}/zebra`), /NotFound/);
});

step("a CronJob is run, its log has colours and a search, and it is suspended", async () => {
  const path = "/apis/batch/v1/namespaces/default/cronjobs";
  const containers = [{ name: "main", image: "toolbox:v1", args: ["echo", `plain\n\x1b[31mred\x1b[0m ${MARKUP}`] }];
  const jobTemplate = { spec: { template: { spec: { restartPolicy: "Never", containers } } } };
  await api("POST", path, { metadata: { name: "report" }, spec: { schedule: "0 0 29 2 *", jobTemplate } });
  await role("link", "report").click();
  await role("button", "Run now").click();
  await submit("Run now");
  await row("Runs", /^report-.*Complete/).waitFor();
  await screenshot("cronjob");
  await role("tab", "Logs").click();
  const log = role("region", "Log").locator("pre");
  assert.equal(await log.getByText("red", { exact: true }).evaluate((span) => getComputedStyle(span).color), "rgb(255, 123, 131)");
  await screenshot("logs");
  await page.getByPlaceholder("Search").fill("RED <img");
  await log.getByText("plain").waitFor({ state: "detached" });
  assert.ok((await log.textContent()).endsWith(` red ${MARKUP}\n`));
  await role("button", "Suspend").click();
  await submit("Suspend");
  await see("Suspended");
});

step("a SpinApp itself is scaled, changed and deleted", async () => {
  const path = "/apis/core.spinkube.dev/v1alpha1/namespaces/default/spinapps";
  await euston(["image", "push", `${root}/wasm-examples/spin-bank`, "bank:v1", "--kubeconfig", cluster.kubeconfig]);
  const spec = { image: "bank:v1", executor: "containerd-shim-spin", enableAutoscaling: false, replicas: 1 };
  await api("POST", path, { apiVersion: "core.spinkube.dev/v1alpha1", kind: "SpinApp", metadata: { name: "spin" }, spec });
  await go("apps/default/Deployment/spin");
  await role("heading", "spin").waitFor();
  await role("button", "Scale").click();
  await role("spinbutton", "Replicas").fill("2");
  await submit("Scale");
  await see("2 of 2 ready");
  await role("tab", "Variables").click();
  await role("button", "Edit").click();
  await page.getByLabel("Variables, as in").fill("name=shop");
  await submit("Save");
  assert.deepEqual((await api("GET", `${path}/spin`)).spec, { ...spec, replicas: 2, variables: [{ name: "name", value: "shop" }] });
  await role("button", "Delete").click();
  await submit("Delete");
  await assert.rejects(api("GET", `${path}/spin`), /NotFound/);
});

step("a Knative Service shows its split, and its traffic is routed to one revision", async () => {
  const services = "/apis/serving.knative.dev/v1/namespaces/default/services";
  // A later step needs a pod, however long the steps between take.
  const annotations = { "autoscaling.knative.dev/min-scale": "1" };
  const template = (name) => ({ metadata: { name, annotations }, spec: { containers: [{ image: "tally:v1" }] } });
  await api("POST", services, {
    apiVersion: "serving.knative.dev/v1",
    kind: "Service",
    metadata: { name: "tally" },
    spec: { template: template("tally-a") },
  });
  await eventually(() => api("GET", "/apis/serving.knative.dev/v1/namespaces/default/revisions/tally-a"));
  const split = [
    { revisionName: "tally-a", percent: 80 },
    { revisionName: "tally-b", percent: 20 },
  ];
  await api("PATCH", `${services}/tally`, { spec: { template: template("tally-b"), traffic: split } });
  await go("apps/default/KnativeService/tally");
  await row("Revisions", /tally-b.*20%/).waitFor();
  await screenshot("knative");
  await row("Revisions", /tally-a.*80%/)
    .getByRole("button")
    .click();
  await submit("Route all traffic");
  await row("Revisions", /tally-a.*100%.*Current/).waitFor();
  await role("button", "Restart").click();
  await submit("Restart");
  await row("Revisions", /^#3/).waitFor();
});

step("a StatefulSet shows its Ingress and split, streams its log, and is rolled back", async () => {
  const [labels, sets] = [{ app: "counter" }, "/apis/apps/v1/namespaces/default/statefulsets"];
  const template = (count) => ({
    metadata: { labels },
    spec: { terminationGracePeriodSeconds: 0, containers: [{ name: "main", image: "counter:v1", args: [count, "100"] }] },
  });
  await api("POST", sets, { metadata: { name: "counter" }, spec: { selector: { matchLabels: labels }, template: template("9000") } });
  const services = "/api/v1/namespaces/default/services";
  await api("POST", services, { metadata: { name: "counter" }, spec: { selector: labels, ports: [{ port: 80 }] } });
  const annotations = { "euston.dev/split": "counter=1,hello=3" };
  await api("POST", services, { metadata: { name: "canary", annotations }, spec: { ports: [{ port: 80 }] } });
  const paths = [{ path: "/count", pathType: "Prefix", backend: { service: { name: "canary", port: { number: 80 } } } }];
  const ingresses = "/apis/networking.k8s.io/v1/namespaces/default/ingresses";
  await api("POST", ingresses, { metadata: { name: "canary" }, spec: { rules: [{ host: "app.example", http: { paths } }] } });
  await go("apps/default/StatefulSet/counter");
  await page.getByRole("link", { name: /^http:\/\/app\.example(:\d+)?\/count$/ }).waitFor();
  await see(/counter25%hello75%/);
  await role("link", "counter-0").click();
  const log = role("region", "Log").locator("pre");
  const first = await log.textContent();
  await eventually(async () => assert.ok((await log.textContent()).length > first.length));
  await api("PATCH", `${sets}/counter`, { spec: { template: template("8000") } });
  await role("link", "StatefulSet counter").click();
  await row("Revisions", /^#1/).getByRole("button").click();
  await submit("Roll back");
  assert.equal((await api("GET", `${sets}/counter`)).spec.template.spec.containers[0].args[0], "9000");
});

step("a crash's reason is shown, and markup stays text", async () => {
  const pod = (name, args, spec) => ({
    metadata: { name, annotations: { note: MARKUP } },
    spec: { containers: [{ name: "main", image: "crasher:v1", args }], ...spec },
  });
  await api("POST", PODS, pod("crasher", ["trap"]));
  await api("POST", PODS, pod("markup", [MARKUP], { restartPolicy: "Never" }));
  await api("POST", PODS, pod("unplaced", [], { nodeSelector: { disk: "ssd" } }));
  const involvedObject = { kind: "Pod", namespace: "default", name: MARKUP };
  await api("POST", "/api/v1/namespaces/default/events", {
    metadata: { name: "markup" },
    type: "Warning",
    reason: "Markup",
    message: MARKUP,
    involvedObject,
  });
  const seeMarkup = async (parent) => {
    await see(MARKUP, parent);
    assert.equal(await page.locator("#injected, main img").count(), 0);
  };
  await role("link", "Pods").click();
  await page
    .getByRole("row", { name: /^crasher .*CrashLoopBackOff/ })
    .getByRole("link")
    .click();
  await see(/wasm trap: .*bake_too_long/, page.getByRole("alert"));
  await see("crasher: about to trap", role("region", "Log"));
  await screenshot("pod");
  await role("tab", "Events").click();
  await row("Events", "Scheduled").waitFor();
  await go("pods/default/unplaced");
  await see("0/2 nodes are available");
  await go("pods/default/markup");
  await seeMarkup(page.locator("dl"));
  await seeMarkup(role("region", "Log"));
  await role("tab", "YAML").click();
  await seeMarkup(role("tabpanel", "YAML"));
  await screenshot("yaml");
  await go("");
  await seeMarkup(row("Warnings", "Markup"));
  await screenshot("overview");
  await onPhone("overview");
});

step("Triggers and PingSources show their backlogs, and the map shows the Broker", async () => {
  await role("link", "Triggers").click();
  await see("No Triggers");
  const create = (group, kind, name, spec) =>
    api("POST", `/apis/${group}/v1/namespaces/default/${kind.toLowerCase()}s`, {
      apiVersion: `${group}/v1`,
      kind,
      metadata: { name },
      spec,
    });
  const eventing = (...object) => create("eventing.knative.dev", ...object);
  const subscriber = (uri) => ({ ref: { apiVersion: "v1", kind: "Service", name: "hello" }, uri });
  await eventing("Broker", "default", {});
  await eventing("Trigger", "rejected", { broker: "default", subscriber: subscriber("/status/400") });
  await eventing("Trigger", "stuck", { broker: "default", subscriber: subscriber("/status/409"), delivery: { retry: 100 } });
  await eventing("Trigger", "orphan", { broker: "absent", subscriber: subscriber("/") });
  const sink = { ref: { apiVersion: "eventing.knative.dev/v1", kind: "Broker", name: "default" } };
  await create("sources.knative.dev", "PingSource", "tick", { schedule: "* * * * * *", sink });
  await row("Triggers", /^rejecteddefaultdefaultDead letters/).waitFor();
  await row("Triggers", /^stuckdefaultdefaultDelivering.*409.*\ds[1-9]/s).waitFor();
  await row("Triggers", /^orphandefaultabsentBrokerDoesNotExist/).waitFor();
  await row("PingSources", /^tickdefault\* \*.*Ready/).waitFor();
  await screenshot("triggers");
  await onPhone("triggers");
  await role("link", "Service map").click();
  await row("Calls", /^default\/tickdefault\/default\d/).waitFor();
  await row("Calls", /^default\/defaultdefault\/hello\d/).waitFor();
  await screenshot("map-broker");
  await role("group", "Service map").locator("a", { hasText: "Broker in default" }).click();
  await role("region", "PingSources").waitFor();
  await api("DELETE", "/apis/sources.knative.dev/v1/namespaces/default/pingsources/tick");
  await page.route("**/pingsources?*", (route) => route.fulfill({ status: 404, body: "404 page not found" }));
  await see("This cluster does not support PingSources");
  await page.unrouteAll();
});

step("capabilities, images, buckets and databases are shown", async () => {
  await api("PATCH", "/api/v1/namespaces/default", {
    metadata: { annotations: { "euston.dev/capabilities": "files,outgoing-http", "euston.dev/capabilities-mode": "warn" } },
  });
  const { items } = await api("GET", `${PODS}?labelSelector=serving.knative.dev/revision%3Dtally-a`);
  await go(`pods/default/${items[0].metadata.name}`);
  await role("tab", "Logs").focus();
  await page.keyboard.press("ArrowRight");
  await page.keyboard.press("ArrowRight");
  await see(/^key-value.*ImportedAllowed with a warning$/);
  await see(/^sockets.*Not imported/);
  await screenshot("capabilities");
  await role("link", "Images").click();
  await role("link", "hello:deploy").waitFor();
  await screenshot("images");
  await role("link", "tally:v1").click();
  await see("wasi:keyvalue/store");
  await euston(["kv", "put", "greeting", MARKUP, "--kubeconfig", cluster.kubeconfig]);
  await role("link", "Buckets").click();
  await role("link", "default").waitFor();
  await screenshot("buckets");
  await role("link", "default").click();
  await role("button", "greeting").click();
  await see(MARKUP, role("region", "Value"));
  await screenshot("bucket");
  await euston(["db", "execute", "shop", "--create", "CREATE TABLE orders (id)", "--kubeconfig", cluster.kubeconfig]);
  await role("link", "Databases").click();
  await see("shop.default");
  const annotations = { "euston.dev/replicated-data": "shop" };
  await api("PATCH", `${DEPLOYMENTS}/hello`, { spec: { template: { metadata: { annotations } } } });
  await go("apps/default/Deployment/hello");
  await row("Databases", /shop\.default.*(\d+[sm]){3}$/).waitFor();
  await row("Problems", /TriggerNotReadyTrigger default\/orphan/).waitFor();
  await screenshot("dependencies");
});

step("the keyboard selects pages, filters and the theme", async () => {
  const template = { metadata: { labels: { app: "idle" } }, spec: { containers: [{ name: "main", image: "tally:v1" }] } };
  const metadata = { name: "idle", annotations: { "euston.dev/scale-to-zero": "2s" } };
  await api("POST", DEPLOYMENTS, { metadata, spec: { replicas: 0, selector: { matchLabels: { app: "idle" } }, template } });
  const background = () => page.evaluate(() => getComputedStyle(document.body).backgroundColor);
  const light = await background();
  await page.keyboard.press("t");
  assert.notEqual(await background(), light);
  await page.keyboard.press("2");
  await see(/^idle.*Scaled to zero/);
  await screenshot("applications");
  await page.keyboard.press("/");
  await page.keyboard.type("front");
  await role("link", "hello").waitFor({ state: "detached" });
  await page.keyboard.press("Tab");
  await page.keyboard.press("Enter");
  await role("heading", "frontend").waitFor();
  await page.keyboard.press("4");
  await role("link", "crasher").waitFor();
  await screenshot("pods");
});

step("a user who may only view one namespace is refused", async () => {
  const administrator = page;
  const { url } = await startDashboard(await cluster.viewer("default"));
  page = await open(url.split("#")[0]);
  await see("Not signed in");
  await screenshot("signed-out");
  await page.goto(url);
  await see("Forbidden", role("region", "Nodes"));
  await see("Forbidden", role("region", "Raft members"));
  await see(/^(?!0\/s)[\d.]+\/s$/, role("region", "Requests"));
  await screenshot("viewer");
  await role("link", "hello").click();
  await role("button", "Scale").click();
  await role("spinbutton", "Replicas").fill("7");
  await page.keyboard.press("Enter");
  await see(/viewer.* cannot patch .*deployments\/scale/, page.getByRole("dialog"));
  await screenshot("refused");
  await page.keyboard.press("Escape");
  await page.getByRole("dialog").waitFor({ state: "detached" });
  await drop("tally");
  await role("textbox", "Name").fill("refused");
  await page.keyboard.press("Enter");
  await see(/viewer.* cannot /, page.getByRole("dialog"));
  assert.equal((await api("GET", `${DEPLOYMENTS}/hello`)).spec.replicas, 3);
  await assert.rejects(api("GET", `${DEPLOYMENTS}/refused`), /NotFound/);
  await page.keyboard.press("Escape");
  await go("triggers");
  await row("Triggers", "stuck").waitFor();
  await page.getByLabel("Namespace").fill("kube-system");
  await page.keyboard.press("Enter");
  await see("Forbidden", role("region", "Triggers"));
  await page.close();
  page = administrator;
});

step("the cluster keeps the history of a deleted application", async () => {
  await eventually(async () => {
    const { items } = await api("GET", "/apis/metrics.euston.dev/v1/workloadmetrics?history=true");
    assert.ok(items.find(({ workload }) => workload.name === "zebra").history[0].errorsPerSecond > 0);
  });
});

step("a failed node and a lost cluster are shown without a reload", async () => {
  clearInterval(traffic);
  await role("link", "Nodes").click();
  await row("Nodes", /worker-1Ready/).waitFor();
  agent.child.kill("SIGKILL");
  await row("Nodes", /worker-1NotReady/).waitFor();
  await screenshot("nodes");
  cluster.child.kill("SIGKILL");
  await see(/Disconnected.*Cannot reach/);
  assert.equal(await row("Nodes", "server-1").count(), 1);
  await screenshot("disconnected");
});
