// Measures the dashboard's first view on a cluster of hollow nodes.
// Each run times a new dashboard process and browser context, from navigation to a complete overview.
//
//   EUSTON=target/release/euston node tests/e2e/dashboard/first-view.mjs [PODS [RUNS]]

import assert from "node:assert/strict";
import { euston, eventually, startBrowser, startCluster, startDashboard, stopAll } from "./harness.mjs";

const PODS_PER_APP = 50;
const PODS_PER_NODE = 100;
const [pods = 10_000, runs = 9] = process.argv.slice(2).map(Number);
assert.ok(pods > 0 && pods % PODS_PER_NODE === 0 && runs > 0, `PODS must be a multiple of ${PODS_PER_NODE}, and RUNS positive`);
const [apps, nodes] = [pods / PODS_PER_APP, pods / PODS_PER_NODE];

const cluster = await startCluster("--no-agent");
await euston(["agent", "--hollow", String(nodes), "--kubeconfig", cluster.kubeconfig]);
const deployments = "/apis/apps/v1/namespaces/default/deployments";
for (let index = 0; index < apps; index++) {
  const labels = { app: `app-${index}` };
  const spec = { tolerations: [{ key: "euston.dev/hollow", operator: "Exists" }], containers: [{ name: "main", image: "app:v1" }] };
  await cluster.api("POST", deployments, {
    metadata: { name: labels.app },
    spec: { replicas: PODS_PER_APP, selector: { matchLabels: labels }, template: { metadata: { labels }, spec } },
  });
}
await eventually(async () => {
  const { items } = await cluster.api("GET", deployments);
  assert.equal(items.filter(({ status }) => status.readyReplicas === PODS_PER_APP).length, apps);
}, 240_000);

/** Runs in the page. Resolves to the time of the first frame in which every pattern matches. */
function shown(patterns) {
  return new Promise((resolve) => {
    const check = () => {
      const text = document.body?.textContent ?? "";
      if (patterns.every((pattern) => new RegExp(pattern).test(text))) setTimeout(() => resolve(performance.now()));
      else requestAnimationFrame(check);
    };
    check();
  });
}

const browser = await startBrowser();
const results = { "first view": [], "list of pods": [], "all pods from the API, for comparison": [] };
const [firstView, podList, fullList] = Object.values(results);
for (let run = 0; run < runs; run++) {
  // A new process and browser context each time, so that no connection or cache is reused.
  const dashboard = await startDashboard(cluster.kubeconfig);
  const page = await browser.newPage();
  await page.goto(dashboard.url, { waitUntil: "commit" });
  const overview = [
    `Pods${pods.toLocaleString("en")}`,
    `Nodes ready${nodes} / ${nodes}`,
    "app-0.*Healthy",
    "hollow-0Ready",
    "server-1Leader",
  ];
  firstView.push(await page.evaluate(shown, overview));
  const clicked = await page.evaluate(() => {
    document.querySelector('nav a[href="#/pods"]').click();
    return performance.now();
  });
  podList.push((await page.evaluate(shown, ["app-0-\\w+-\\w+defaultRunning"])) - clicked);
  await page.close();
  dashboard.child.kill();
  const started = performance.now();
  await cluster.api("GET", "/api/v1/pods");
  fullList.push(performance.now() - started);
}
await browser.close();
stopAll();

console.log(`${pods} pods, ${apps} Deployments, ${nodes} hollow nodes, ${runs} runs`);
for (const [name, times] of Object.entries(results)) {
  const sorted = times.map(Math.round).sort((a, b) => a - b);
  console.log(`${name}: median ${sorted[runs >> 1]} ms, from ${sorted[0]} to ${sorted.at(-1)} ms`);
}
