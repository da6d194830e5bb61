// Package baseline measures alternative store designs on the same simulated network as granary. Each baseline
// is a small store for sim/testbed, faithful to its design, and checked for linearizability under
// testbed.DefaultFaults. None claims to survive the loss, rollback or corruption of a replica's data.
//
//   - raftlog: a leader-based log, built on go.etcd.io/raft;
//   - lockstore: a quorum lock followed by a quorum read or write, as in MinIO;
//   - fourround: a quorum store whose PUT takes four round trips.
//
// Package quorumstore, the textbook quorum store, is not linearizable. Only studies measure it.
//
// All other baselines keep three replicas, one per zone. They have two advantages over granary: clients call
// them without HTTP or signatures, and in measurements, disk I/O and computation take no time.
package baseline
