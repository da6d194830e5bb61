// Package membership tracks the members of the cluster, their addresses and the live layout versions.
//
// This state is a single CRDT, the cluster document, which contains the members, the staged layout changes,
// the live layouts and the history of earlier ones. Every node persists the document and reconciles it with a
// random member every few seconds. A node that changes the document also sends it to all members immediately.
// The table and block stores use a [Cluster] to look up the replica sets of a partition. Joins, removals,
// layout changes and upgrades belong to its parts: [Inviter], [Joiner], [Remover], [LayoutChanger] and [Upgrader].
//
// The package guarantees the following (DESIGN.md lists the invariants that tests cite):
//
//  1. The transport handshake rejects any peer whose key belongs to neither a member nor an unexpired join
//     token. A token's key may call only one method, once.
//  2. Removal is permanent: the removed flag survives every later merge. Each member rejects the node's key
//     as soon as it learns of the removal.
//  3. The cluster's founder applies the first layout as soon as there are enough nodes and zones. Each later
//     layout is chosen by the storage nodes of the previous one, regardless of which node applies it. It
//     takes effect in steps while reads and writes continue (see core/cluster/migration).
//  4. A single malicious member cannot use gossip to stop the others or to prevent its own removal. Operators
//     can remove it with the consent of a majority, even while it is running and stores data.
//  5. Every node compares its clock with its peers' clocks, reports any offset and corrects a large one.
//
// This package is not public API, and may change at any time.
package membership
