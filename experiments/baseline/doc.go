// Package baseline measures alternative store designs on the same simulated network as granary. Each baseline
// is small, faithful to its design, and checked for linearizability under faults.
//
//   - raftlog: a leader-based log, built on go.etcd.io/raft;
//   - lockstore: a quorum lock followed by a quorum read or write, as in MinIO;
//   - fourround: a quorum store whose PUT takes four round trips.
//
// All baselines keep three replicas, one per zone. They have two advantages over granary: clients call them
// without HTTP or signatures, and disk I/O and computation take no time.
package baseline
