// Watch a bucket until the process is killed, and print the key of each update on its own line.
//
// Usage: follow.mjs URL BUCKET [--updates]. The client discovers the cluster's other servers.

import { Kvm, KvWatchInclude } from "@nats-io/kv";
import { connect } from "@nats-io/transport-node";

const [url, bucket, flag] = process.argv.slice(2);
const nc = await connect({ servers: url, reconnectTimeWait: 100, maxReconnectAttempts: -1 });
const kv = await new Kvm(nc).open(bucket);
const entries = await kv.watch(flag === "--updates" ? { include: KvWatchInclude.UpdatesOnly } : {});
console.log("watching");
for await (const entry of entries) console.log(entry.key);
