// Tests of the pure functions in src/model. check.sh bundles and runs them.

import assert from "node:assert/strict";
import { test } from "node:test";
import { spansOf } from "./src/model/ansi";
import { ofCronJob, ofWorkload, usesDatabase } from "./src/model/apps";
import { edited, formatEnv, parseEnv } from "./src/model/env";
import { failingFirst, withErrors } from "./src/model/health";
import { policyOf, verdict } from "./src/model/policy";
import { subscriptionStatus } from "./src/model/status";
import { earlier, minutesOf, totals } from "./src/model/traffic";

/** 2,000 strings of the given pieces, the same in each run. */
function* strings(pieces) {
  let seed = 33;
  const random = (count) => (seed = (seed * 48_271) % 2_147_483_647) % count;
  for (let i = 0; i < 2000; i++) yield Array.from({ length: random(12) }, () => pieces[random(pieces.length)]).join("");
}

test(".env text is read, or refused with its line", () => {
  const text = '\ufeff# note\r\nA="one two"\nB = 2 # two\n\nexport C=\'$x\\n\'\nD="a\\n\\"b\nc" # d\nE=#f\nF=';
  assert.deepEqual(Object.fromEntries(parseEnv(text)), { A: "one two", B: "2", C: "$x\\n", D: 'a\n"b\nc', E: "#f", F: "" });
  for (const line of ["B", "B C=1", 'B="open', 'B="a" b']) assert.throws(() => parseEnv(`A=1\n${line}`), /^Error: Line 2/, line);
});

test("any value survives the editor, and any text is read or refused", () => {
  for (const value of strings(["A", "=", "n", " ", "\n", "\r", "\t", '"', "'", "\\", "#", "$", "é", "\u2028"])) {
    const variables = new Map(Object.entries({ A: value, B: "1" }));
    assert.deepEqual(parseEnv(formatEnv(variables)), variables);
    try {
      parseEnv(value);
    } catch (error) {
      assert.match(error.message, /^Line \d+: expected/);
    }
  }
});

test("an edit keeps references and unchanged values, and escapes new ones", () => {
  const kept = [
    { name: "KEY", valueFrom: { secretKeyRef: {} } },
    { name: "URL", value: "$(KEY)" },
    { name: "odd name", value: "1" },
  ];
  const list = [...kept, { name: "GONE", value: "1" }];
  assert.deepEqual(edited(list, parseEnv("URL=$(KEY)\nNEW=$(KEY)")), [...kept, { name: "NEW", value: "$$(KEY)" }]);
  assert.throws(() => edited(list, parseEnv("KEY=1")), /refers to another object/);
});

test("colours become styles, and no escape character remains", () => {
  assert.deepEqual(spansOf("a\x1b[1;38;5;196;48;5;31mb\x1b[m\x1b[2K\x1b]8;;http://x\x1b\\c"), [
    { text: "a", style: {} },
    { text: "b", style: { fontWeight: "bold", color: "rgb(255 0 0)" } },
    { text: "c", style: {} },
  ]);
  for (const line of strings(["\x1b", "[", "]", "m", ";", "38", "5", "2", "x", "\x07", "\\", "é"]))
    assert.ok(spansOf(line).every(({ text }) => !text.includes("\x1b")));
});

const ref = (name) => ({ namespace: "shop", kind: "Deployment", name });
const app = (name, tone = "good") => ({ ...ref(name), status: { label: tone, tone }, workloads: [ref(name)] });

test("the latest requests decide about health, for five minutes", () => {
  const sample = (time, errors) => ({
    time,
    workloads: new Map(
      Object.entries(errors).map(([name, errorsPerSecond]) => [`shop/Deployment/${name}`, { requestsPerSecond: 100, errorsPerSecond }]),
    ),
  });
  const minutes = [sample(600, { ancient: 100 }), sample(900, { idle: 100, fixed: 100 })];
  const history = [sample(990, { fixed: 4, some: 5 }), sample(1000, {})];
  const apps = failingFirst(withErrors([app("ancient"), app("fixed"), app("some"), app("idle", "idle")], { minutes, history }, 1000));
  assert.deepEqual(
    apps.map(({ name, status }) => `${name} ${status.label}`),
    ["idle Unhealthy", "some Errors", "ancient good", "fixed good"],
  );
});

test("a rejected rollout and a failed run are problems", () => {
  const conditions = [{ type: "RolloutCheck", status: "False", reason: "RolledBack", message: "trap" }];
  const rejected = ofWorkload("Deployment", { metadata: {}, spec: {}, status: { readyReplicas: 1, conditions } });
  assert.deepEqual([rejected.status.label, rejected.problem], ["Rolled back", "trap"]);
  const job = (creationTimestamp, type, uid = "own") => ({
    metadata: { creationTimestamp, ownerReferences: [{ uid }] },
    spec: {},
    status: { conditions: [{ type, status: "True" }] },
  });
  const label = (...jobs) => ofCronJob({ metadata: { uid: "own" }, spec: { jobTemplate: { spec: {} } } }, jobs).status.label;
  assert.equal(label(job("1", "Complete"), job("2", "Failed"), job("3", "")), "Last run failed");
  assert.equal(label(job("1", "Failed"), job("2", "Complete"), job("3", "Failed", "other")), "Scheduled");
});

test("idle minutes are zero, and times follow the browser's clock", () => {
  const at = (seconds) => new Date(seconds * 1000).toISOString();
  const history = [120, 240].map((start) => ({ timestamp: at(start), requestsPerSecond: 2, errorsPerSecond: 0 }));
  const item = { metadata: { namespace: "shop" }, workload: { kind: "Deployment", name: "web" }, timestamp: at(310), history };
  const samples = earlier({ minutes: minutesOf([item], 1310), history: [{ time: 1290 }] });
  assert.deepEqual(
    samples.map((sample) => `${sample.time} ${totals(sample, [ref("web")]).requestsPerSecond}`),
    ["1060 0", "1120 2", "1180 0", "1240 2"],
  );
  assert.deepEqual(minutesOf([], 0), []);
});

test("a Trigger shows why it is not Ready, or its last error while events wait", () => {
  const shown = (ready, queue) => {
    const conditions = ready && [{ type: "Ready", status: ready, reason: "BrokerDoesNotExist", message: "no Broker" }];
    return Object.values(subscriptionStatus({ metadata: {}, status: { conditions, queue } })).join();
  };
  assert.equal(shown(), "Pending,warn,");
  assert.equal(shown("False", { deadLetters: 1 }), "BrokerDoesNotExist,bad,no Broker");
  assert.equal(shown("True", { backlog: 2, deadLetters: 1, lastError: "400" }), "Dead letters,bad,400");
  assert.equal(shown("True", { backlog: 2, lastError: "503" }), "Delivering,warn,503");
  assert.equal(shown("True", { backlog: 0, lastError: "503" }), "Ready,good");
});

test("a namespace without a policy follows the cluster's default, which may be unknown", () => {
  const namespace = (annotations) => ({ metadata: { annotations } });
  const defaults = namespace({ "euston.dev/default-capabilities": "files", "euston.dev/default-capabilities-mode": "deny-calls" });
  const label = (own, defaults) => verdict("events", policyOf(namespace(own), defaults)).label;
  assert.equal(label(undefined, namespace()), "Allowed");
  assert.equal(label(undefined, defaults), "Calls fail");
  assert.equal(label(), "Cluster default");
  assert.equal(label({ "euston.dev/capabilities": "files, events" }, defaults), "Allowed");
  assert.equal(label({ "euston.dev/capabilities": "" }, defaults), "Denied");
});

test("an application with a dot in its name has its own databases", () => {
  const names = ["shop.v2", "shop-v2.default", "shop-v2-c923e4c41d.default"];
  const used = (app) => names.filter((name) => usesDatabase({ metadata: { annotations: { "euston.dev/replicated-data": app } } }, name));
  assert.deepEqual(["shop", "shop-v2", "shop.v2"].flatMap(used), names);
});
