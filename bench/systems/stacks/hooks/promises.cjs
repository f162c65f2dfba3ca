// The hook by which the bench gets the stacks of a Node.js program, which loads it at its start.
//
// A program that waits for a promise has no stack, so the hook notes where each pending promise was created. A worker
// waits for the bench's request, because the main thread may be in an endless loop. The inspector interrupts that loop.
"use strict";
const fs = require("fs");
const path = require("path");
const { Worker, isMainThread, workerData } = require("worker_threads");

const FOLDER = process.env.BENCH_STACKS;
const REPORT = "raft-bench.stacks";
const DEPTH = 8;
const MAX_PENDING = 10000;
const MIN_AGE_MS = 500; // A younger promise is ordinary work.
const POLL_MS = 100;

// Return an object whose `stack` is formatted only when it is read, which costs most of the time.
function capture(below) {
  const holder = {};
  const limit = Error.stackTraceLimit;
  Error.stackTraceLimit = DEPTH;
  Error.captureStackTrace(holder, below);
  Error.stackTraceLimit = limit;
  return holder;
}

function framesOf(holder) {
  const lines = String(holder.stack).split("\n");
  const matches = lines.map((line) => /^\s+at (?:async )?(?:(.+?) \()?(.+):(\d+):\d+\)?$/.exec(line));
  return matches
    .filter((match) => match && match[2] !== __filename)
    .map(([, name, file, line]) => [name || "<anonymous>", file, Number(line), !file.startsWith("node:")]);
}

function trackPromises() {
  const pending = new Set(); // The entries outlive their promises: one that nobody can settle is collected.
  const entries = new WeakMap();
  require("v8").promiseHooks.createHook({
    init: function onInit(promise) {
      try {
        if (pending.size >= MAX_PENDING) pending.delete(pending.values().next().value);
        const entry = { since: performance.now(), holder: capture(onInit) };
        entries.set(promise, entry);
        pending.add(entry);
      } catch {} // The program may have frozen or replaced a global, such as `Error`.
    },
    settled: (promise) => pending.delete(entries.get(promise)),
  });
  globalThis[Symbol.for(REPORT)] = function report() {
    const old = [...pending].filter((entry) => performance.now() - entry.since > MIN_AGE_MS);
    const promises = old.map((entry) => ["pending promise", framesOf(entry.holder)]);
    const running = framesOf(capture(report)).filter(([, file]) => file !== "<anonymous>");
    return JSON.stringify([["main thread", running], ...promises]);
  };
}

function serveRequest() {
  const file = path.join(FOLDER, String(process.pid));
  if (!fs.existsSync(`${file}.request`)) return;
  fs.unlinkSync(`${file}.request`);
  const session = new (require("inspector").Session)();
  session.connectToMainThread();
  session.post("Runtime.evaluate", { expression: `globalThis[Symbol.for("${REPORT}")]()` }, (error, response) => {
    session.disconnect();
    if (error || response.exceptionDetails) return;
    fs.writeFileSync(`${file}.part`, response.result.value);
    fs.renameSync(`${file}.part`, `${file}.json`);
  });
}

if (isMainThread && FOLDER && require("v8").promiseHooks) {
  // No error may reach the program. The bench reports a hook that does not respond.
  try {
    const env = { BENCH_STACKS: FOLDER };
    new Worker(__filename, { workerData: REPORT, env, execArgv: [] }).on("error", () => {}).unref();
    trackPromises();
  } catch {}
} else if (workerData === REPORT) {
  setInterval(serveRequest, POLL_MS);
}
