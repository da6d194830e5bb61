// Package pause stops the jobs that delete or overwrite data on their own initiative, from the moment that the cluster
// may have lost acknowledged writes until an operator confirms the recovery. These jobs are lifecycle rules, which
// include the expiry of a trash, bucket replication, and the garbage collection of mail. None of them can tell a lost
// write from one that never happened, so they could delete a version whose legal hold was lost, or roll back a
// replication destination that has the last copy of newer data.
//
// A pause has one or more of four causes:
//
//   - An operator has approved a merge of the replicas. The approval is the record of the pause.
//   - A store was restored or emptied, and no other replica is certain to have all that it has lost. The node writes
//     the record before it reports that it is in sync, which is before any job can read its rows. The record has the
//     form of an approval that covers no merge, so version 0.2 honors it too.
//   - A node was declared lost. The cluster document is the record, so the pause begins on each node together with the
//     change of its quorums. It lasts until a confirmation lists the node.
//   - The cluster was created from a backup. membership.Origin records both that and its confirmation.
//
// The other records are replicated files. They survive restarts, are independent of the recovery hold, and are
// not part of a configuration backup. They need no feature level, because an operator must be able to end a pause
// without giving up the rollback of an upgrade. Older versions ignore the list of confirmed losses, and at worst keep
// replication paused.
//
// The cluster document does not say when a node was declared lost, so a loss under version 0.1 or 0.2 also needs a
// confirmation after the upgrade. A replication target that has been set since the loss is not paused.
//
// This package is not public API, and may change at any time.
package pause
