// Package membership knows who belongs to the cluster, how to reach them, and which layout is live.
//
// The state is one document, a join semilattice: members, staged layout changes, the live layout and the
// history of earlier ones. Each node stores the document and compares it with that of a random member every
// few seconds. A node that changes the document sends it to all members at once. Tables and blocks ask the
// cluster for the replica sets of a partition.
//
// The contract (DESIGN.md has it as invariants, which tests cite):
//
//  1. The transport's handshake refuses a peer whose key is neither a member's nor an unexpired join
//     token's. A token's key may call one method only, and only once.
//  2. A removed node stays removed: the flag survives every later join of documents. Each member refuses
//     the node's key as soon as it has the flag.
//  3. The founder of a cluster makes the first layout, as soon as enough nodes and zones are there. The
//     storage nodes of each layout choose the next one, whichever node applies it. It takes effect step by
//     step, while reads and writes go on (core/cluster/migration).
//  4. One member's lies neither stop the others nor keep it in. Operators remove it with the consent of a
//     majority, though it stores data and runs.
//  5. Each node compares its clock with those of its peers. It reports a difference, and corrects a large
//     one.
package membership
