// A program with three calls that wait for a promise, and then an endless loop.
async function waitForLock() {
  await new Promise(() => {});
}

function spin() {
  for (;;) {}
}

for (let i = 0; i < 3; i++) waitForLock();
console.log("ready");
setTimeout(spin);
