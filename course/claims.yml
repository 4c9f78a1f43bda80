# What an introductory article on NATS KV claims, in its order and in our own words; what came out;
# and the cells that show it, each as the number of a lesson and the id of a cell.

- claim: The key-value store can serve as a distributed, strongly consistent, replicated database.
  outcome: True for writes, which all replicas apply in one order; reads can be stale.
  cells: [07 after, 13 assume, 14 late, 14 pause]

- claim: Everything needs a NATS server with JetStream enabled.
  outcome: True for buckets; messaging works without it.
  cells: [01 no-jetstream]

- claim: "`nats kv add my_kv_store` creates a bucket."
  outcome: True, and the bucket has one replica, regardless of the cluster's size.
  cells: [01 add, 04 default]

- claim: '`echo "hello world" | nats kv put my_kv_store greeting "hello world"` puts a value.'
  outcome: True, but the value is the argument; the pipe is never read.
  cells: [01 which]

- claim: "`nats kv get my_kv_store greeting` prints `hello world`."
  outcome: True if you add `--raw`; otherwise there is a header line, and some values are printed in base64.
  cells: [01 get]

- claim: A put is replicated with Raft, so data stays available and consistent when some servers go down.
  outcome: True if the bucket has at least three replicas and a majority of them is up.
  cells: [00 crash, 04 availability, 05 latency, 15 lose-disk, 15 recover, 17 disconnect, 18 failover]

- claim: The store keeps small pieces of configuration, state or metadata, without a database to set up.
  outcome: True if each piece fits in one message, and fields that must change together are stored as one value.
  cells: [01 size, 01 two-keys, 09 traffic]

- claim: A bucket is a JetStream stream with special settings.
  outcome: True, since a stream created by hand works as a bucket, and a plain publish works as a put.
  cells: [02 by-hand, 02 raw, 10 floor]

- claim: A put appends a message with key, value and revision, and a get finds the last message of the key.
  outcome: True if the revision means the stream sequence number, which all keys share.
  cells: [02 messages, 03 other]

- claim: Only the latest value of each key is kept, and older ones are discarded implicitly.
  outcome: True if the bucket's history is 1, which is the default.
  cells: [08 depth]

- claim: A bucket's settings are mostly the configuration of the stream behind the bucket.
  outcome: True, and some of them can't be changed once the stream exists.
  cells: [02 limit, 12 updates, 18 info]

- claim: The replication factor sets how many servers hold a replica.
  outcome: True, and the default is 1.
  cells: [04 default, 18 info]

- claim: The storage type is memory, file or rocksdb, and the last two are persistent.
  outcome: False, because NATS has no rocksdb, and a power cut can lose writes since the last fsync.
  cells: [11 engines, 11 kill]

- claim: The retention policy may remove older, non-current values.
  outcome: False, because any policy other than the default also removes current values.
  cells: [12 interest]

- claim: A full bucket discards old messages by default; with `new` it ignores stale writes.
  outcome: False, because the default is `new`, which rejects writes that do not fit and ignores revisions.
  cells: [12 full, 12 old]

- claim: Two partitioned servers both accept updates to a key, and revisions resolve the conflict later.
  outcome: False, because at most one side has a majority, and only that side acknowledges writes.
  cells: [06 cut, 06 heal]

- claim: It is not the last writer who wins, but the consistent one, so no data is lost.
  outcome: False for plain puts, where the last writer wins; true if every writer uses `update` with the revision that it has read.
  cells: [03 eight, 03 contention-plot]

- claim: The store can bring configuration to a fleet of services while they run.
  outcome: True if changes go to canaries first, and each service caches its last known good release.
  cells: [16 all, 16 reference]
