// The ioredis client of test_mapped_ports.py. For each input line, it increments the keys and prints the ports it knows.
import { argv, stdin, stdout } from "node:process";
import { createInterface } from "node:readline";
import Redis from "ioredis";

const [url, ...keys] = argv.slice(2);
const client = new Redis.Cluster([url], { redisOptions: { password: "secret" } });
createInterface({ input: stdin })
  .on("line", async () => {
    const counts = await Promise.all(keys.map((key) => client.incr(key)));
    stdout.write(`${JSON.stringify([counts, client.nodes().map((node) => node.options.port)])}\n`);
  })
  .on("close", () => client.disconnect());
