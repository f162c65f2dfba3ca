// Counts in Redis five times a second. Usage: node counter.js HOST:PORT,HOST:PORT,... [fixed]
const Redis = require("ioredis");

const [addresses, variant] = process.argv.slice(2);
const sentinels = addresses.split(",").map((address) => {
  const [host, port] = address.split(":");
  return { host, port: Number(port) };
});
const options = { sentinels, name: "bench", connectTimeout: 1000, sentinelCommandTimeout: 500 };
if (variant === "fixed") {
  options.socketTimeout = 1000; // Give up a connection that has gone silent, and ask the Sentinels again.
}

const db = new Redis(options);
db.on("error", (error) => console.log(`error: ${error.message}`));
setInterval(() => {
  db.incr("visits").then(
    (visits) => console.log(`counted ${visits}`),
    (error) => console.log(`failed: ${error.message}`),
  );
}, 200);
